use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::time::{Duration, Instant};

use signpost_core::index::Update;
use signpost_core::model::ClusterId;
use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::source::status::{ErrorReason, SkipReason, SourceStatus};
use crate::source::{Feed, SharedClusterId, SourceMessage};

/// Deadline for changes to take effect. They need a second, or ten seconds for a rescan, but longer on a
/// loaded machine.
const DEADLINE: Duration = Duration::from_secs(40);

fn cluster() -> ClusterConfig {
    ClusterConfig::named("one")
}

fn limits() -> Limits {
    Limits {
        udp_workers: 1,
        udp_receive_buffer: 1,
        tcp_connections: 1,
        tcp_connections_per_client: 1,
        tcp_idle: Duration::from_secs(1),
        tcp_idle_internal: Duration::from_secs(1),
        sync_wait: Duration::from_secs(1),
        lame_duck: Duration::ZERO,
        manifest_size: 16 << 20,
        manifest_files: 100,
        objects_per_cluster: 10_000,
        endpoints_per_service: 1000,
    }
}

fn service(name: &str, port: u32) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata:\n  name: {name}\n  namespace: shop\nspec:\n  type: LoadBalancer\n  \
         clusterIP: 10.0.0.1\n  ports:\n  - port: {port}\nstatus:\n  loadBalancer:\n    ingress:\n    - ip: 198.51.100.7\n"
    )
}

fn slice(name: &str) -> String {
    format!(
        "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata:\n  name: {name}-1\n  namespace: shop\n  \
         labels: {{kubernetes.io/service-name: {name}}}\naddressType: IPv4\nendpoints:\n- addresses: [10.1.0.5]\nports: null\n"
    )
}

fn directory(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(directory.path().join(name), text).unwrap();
    }
    directory
}

fn names(contents: &DirectoryContents) -> Vec<String> {
    contents.services.iter().map(|service| service.key.to_string()).collect()
}

/// Returns the problems without the directory's path.
fn problems(directory: &TempDir, contents: &DirectoryContents) -> Vec<String> {
    let prefix = format!("{}/", directory.path().display());
    contents.problems.iter().map(|problem| problem.to_string().replace(&prefix, "")).collect()
}

#[test]
fn all_output_formats_of_kubectl_are_read() {
    let items = |text: &str| text.lines().map(|line| format!("  {line}\n")).collect::<String>();
    let item = |text: &str| format!("-{}", &items(text)[1..]);
    let list = format!("apiVersion: v1\nkind: List\nitems:\n{}{}", item(&service("b", 1)), item(&slice("b")));
    let multi = format!("# head\n---\n{}\n---\n{}---\n", service("c", 1), slice("c"));
    let json = r#"{"apiVersion": "v1", "kind": "ServiceList", "items": [{"metadata": {"name": "d", "namespace": "shop"}}]}
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "e"}, "spec": {"ports": [{"port": 1}]}}"#;
    let slices = format!("apiVersion: discovery.k8s.io/v1\nkind: EndpointSliceList\nitems:\n{}", item(&slice("d")));
    let directory = directory(&[
        ("a.yaml", &service("a", 1)),
        ("b.yml", &list),
        ("c.yaml", &multi),
        ("d.json", json),
        ("e.yaml", &slices),
        ("empty.yaml", "apiVersion: v1\nkind: List\nitems: []\n"),
        ("notes.txt", "not a manifest"),
        ("z.yaml~", &service("z", 0)),
        (".z.yaml", &service("z", 0)),
        ("#z.yaml#", &service("z", 0)),
        (".z.yaml.swp", "\u{0}"),
    ]);
    fs::create_dir(directory.path().join("below.yaml")).unwrap();
    fs::write(directory.path().join("below.yaml/z.yaml"), service("z", 0)).unwrap();
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(problems(&directory, &contents), Vec::<String>::new());
    assert_eq!(names(&contents), ["shop/a", "shop/b", "shop/c", "shop/d", "default/e"]);
    let slices: Vec<&str> = contents.slices.iter().map(|slice| &*slice.name).collect();
    assert_eq!(slices, ["b-1", "c-1", "d-1"]);
}

#[test]
fn every_problem_is_reported_with_its_location() {
    let bad_list = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Service\n  metadata: {name: l, namespace: shop}\n  \
                    spec:\n    ports:\n    - port: x\n- 5\n";
    let cases: &[(&str, &str, SkipReason)] = &[
        (&service("a", 0), "bad.yaml:10: Service shop/a: spec.ports[0].port: \"0\" is", SkipReason::Port),
        (
            &format!("---\n{}---\n{}", service("a", 1), service("b", 70000)),
            "bad.yaml:26: Service shop/b: spec.ports[0].port: \"70000\" is",
            SkipReason::Port,
        ),
        (
            &service("a", 1).replace("198.51.100.7", "999.1.1.1"),
            "bad.yaml:14: Service shop/a: status",
            SkipReason::Address,
        ),
        (&service("A", 1), "bad.yaml:4: Service shop/A: metadata.name", SkipReason::Name),
        (bad_list, "bad.yaml:9: Service shop/l: items[0].spec.ports[0].port: invalid type", SkipReason::Type),
        (bad_list, "bad.yaml:10: items[1]: expected a Kubernetes object, found a number", SkipReason::Type),
        ("a: [\n", ": cannot be parsed: ", SkipReason::Syntax),
        ("a: 1\n--- \n\"x", "bad.yaml:3: cannot be parsed: ", SkipReason::Syntax),
        ("kind: Service\n", "bad.yaml:1: apiVersion: expected a string", SkipReason::Type),
        ("apiVersion: v1\nkind: [Service]\n", "bad.yaml:2: kind: expected a string, found a list", SkipReason::Type),
        ("apiVersion: apps/v1\nkind: Deployment\n", "bad.yaml:1: kind \"Deployment\" of", SkipReason::UnknownKind),
        ("apiVersion: serving.knative.dev/v1\nkind: Service\n", "kind \"Service\" of", SkipReason::UnknownKind),
        ("apiVersion: v1\nkind: service\n", "kind \"service\" of", SkipReason::UnknownKind),
        ("apiVersion: v1\nkind: List\nitems: null\n", "bad.yaml:3: items: \"null\" is not a list", SkipReason::List),
        ("apiVersion: v1\nkind: List\n", "bad.yaml:1: items: \"null\" is not a list", SkipReason::List),
        (
            "apiVersion: v1\nkind: List\nitems: {}\n",
            "bad.yaml:3: items: expected a list, found a map",
            SkipReason::Type,
        ),
        ("just text", "the document: expected a Kubernetes object, found a string", SkipReason::Type),
        ("\n  \n", "is empty", SkipReason::Syntax),
    ];
    for &(text, expected, reason) in cases {
        let directory = directory(&[("bad.yaml", text), ("good.yaml", &service("good", 1))]);
        let contents = read(directory.path(), &cluster(), &limits());
        let problems = problems(&directory, &contents);
        assert!(problems.iter().any(|p| p.starts_with("bad.yaml") && p.contains(expected)), "{text}\n{problems:#?}");
        assert!(contents.problems.iter().any(|problem| problem.problem.reason() == reason), "{text}\n{problems:#?}");
        assert_eq!(contents.services.last().unwrap().key.to_string(), "shop/good");
    }
}

#[test]
fn the_first_of_two_definitions_is_used() {
    let directory = directory(&[("a.yaml", &service("x", 1)), ("b.yaml", &service("x", 2))]);
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(contents.services.len(), 1);
    assert_eq!(contents.services[0].ports[0].number.get(), 1);
    assert_eq!(
        problems(&directory, &contents),
        ["b.yaml:1: Service shop/x: is already defined in a.yaml, document 1; this definition is ignored"]
    );
}

#[test]
fn invalid_documents_do_not_affect_valid_ones() {
    let mut text = String::new();
    for i in 0..100 {
        let bad = ["\tx", "a: [", "a: 'b", "kind: 5", "- 1"][i % 5];
        text += &format!("---\n{bad}\n---\n{}", service(&format!("s{i}"), 1));
    }
    let directory = directory(&[("a.yaml", &text), ("b.yaml", &service("b", 1))]);
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(contents.services.len(), 101);
    assert_eq!(contents.problems.len(), 100, "{:#?}", problems(&directory, &contents));
}

#[test]
fn limits_are_enforced_and_reported() {
    let many = (0..30).map(|i| format!("---\n{}", service(&format!("s{i}"), 1))).collect::<String>();
    let directory = directory(&[("a.yaml", &many), ("b.yaml", &service("b", 1)), ("c.yaml", &service("c", 1))]);
    let small = Limits { manifest_size: 1_000, ..limits() };
    let contents = read(directory.path(), &cluster(), &small);
    assert_eq!(names(&contents), ["shop/b", "shop/c"]);
    assert_eq!(problems(&directory, &contents), ["a.yaml: exceeds the limit of 1000 bytes (limits.manifestSize)"]);
    let few = Limits { manifest_files: 2, ..limits() };
    let contents = read(directory.path(), &cluster(), &few);
    assert_eq!((contents.services.len(), contents.problems[0].problem.reason()), (31, SkipReason::Limit));
    let few = Limits { objects_per_cluster: 10, ..limits() };
    let contents = read(directory.path(), &cluster(), &few);
    assert_eq!((contents.services.len(), contents.problems.len()), (10, 1));
    let rubbish = "- 1\n---\n".repeat(MAX_PROBLEMS + 100);
    fs::write(directory.path().join("a.yaml"), rubbish).unwrap();
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!((contents.problems.len(), contents.more_problems), (MAX_PROBLEMS, 100));
}

/// The YAML parser's default limits would allow only about 5,200 Services.
#[test]
fn a_file_may_contain_thousands_of_services() {
    let mut text = "apiVersion: v1\nkind: List\nitems:\n".to_owned();
    for i in 0..6_000 {
        // Unused fields such as managedFields make up half of kubectl's output.
        let object = service(&format!("s{i}"), 1) + &format!("managed: [{}]\n", "x, ".repeat(40));
        text += &object
            .lines()
            .enumerate()
            .fold(String::new(), |all, (n, line)| all + if n == 0 { "- " } else { "  " } + line + "\n");
    }
    let directory = directory(&[("all.yaml", &text)]);
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(problems(&directory, &contents), Vec::<String>::new());
    assert_eq!(contents.services.len(), 6_000);
}

#[test]
fn a_broken_link_is_reported() {
    let directory = directory(&[("b.yaml", &service("b", 1))]);
    symlink("nowhere", directory.path().join("a.yaml")).unwrap();
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!((names(&contents), contents.problems.len()), (vec!["shop/b".to_owned()], 1));
    assert_eq!(contents.problems[0].problem.reason(), SkipReason::Unreadable);
}

#[test]
fn corrupt_files_do_not_cause_a_panic() {
    let directory = tempfile::tempdir().unwrap();
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let good = format!("{}---\n{}", service("a", 1), slice("a"));
    for i in 0..300 {
        let mut bytes = good.clone().into_bytes();
        for _ in 0..=i % 7 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let at = (state >> 33) as usize % bytes.len();
            bytes[at] = (state >> 24) as u8;
        }
        let name = if i % 2 == 0 { "x.yaml" } else { "x.json" };
        fs::write(directory.path().join(name), bytes).unwrap();
        let contents = read(directory.path(), &cluster(), &limits());
        assert!(contents.listed);
    }
}

#[test]
fn the_digest_uses_file_stamps_and_detects_every_change() {
    let directory = directory(&[("a.yaml", &service("a", 1)), ("b.yaml", &service("b", 1)), ("c.yaml", "")]);
    let path = |name: &str| directory.path().join(name);
    let mut known = FileDigests::new();
    let mut digest = |seconds| {
        let now = SystemTime::now() + Duration::from_secs(seconds);
        let digest = super::digest(directory.path(), &limits(), &mut known, now).unwrap();
        (digest, known.clone())
    };
    let read = read(directory.path(), &cluster(), &limits()).digest;
    let (first, recent) = digest(0);
    assert_eq!((first, recent.len()), (read, 0), "the stamp of a new file is not reliable");
    let (later, old) = digest(60);
    assert_eq!((later, old.len()), (read, 3));

    // The new file has the same length and modification time.
    let modified = fs::metadata(path("a.yaml")).unwrap().modified().unwrap();
    fs::write(path("a.yaml"), service("a", 2)).unwrap();
    fs::File::options().write(true).open(path("a.yaml")).unwrap().set_modified(modified).unwrap();
    fs::remove_file(path("b.yaml")).unwrap();
    let (edited, _) = digest(60);
    assert_ne!(edited, read);
    assert_eq!(edited, super::read(directory.path(), &cluster(), &limits()).digest);

    // A wrong digest in `known` proves that unchanged files are not read.
    let mut wrong = digest(60).1;
    wrong.get_mut(OsStr::new("c.yaml")).unwrap().1 ^= 1;
    assert_ne!(super::digest(directory.path(), &limits(), &mut wrong, SystemTime::now()), Some(edited));
}

/// Running source and the state that results from its updates.
struct RunningSource {
    directory: TempDir,
    updates: mpsc::Receiver<SourceMessage>,
    status: Arc<SourceStatus>,
    relist: Arc<Notify>,
    stop: CancellationToken,
    task: JoinHandle<()>,
    /// First port of each Service.
    services: BTreeMap<String, u16>,
    slices: BTreeSet<String>,
    others: Vec<Object>,
}

impl RunningSource {
    fn start(directory: TempDir, path: &Path) -> RunningSource {
        let (sender, updates) = mpsc::channel(4);
        let status = Arc::new(SourceStatus::new(Instant::now()));
        let (relist, stop) = (Arc::new(Notify::new()), CancellationToken::new());
        let feed = Feed {
            cluster: SharedClusterId::new(ClusterId(3)),
            config: Arc::new(cluster()),
            updates: sender,
            status: status.clone(),
            relist: relist.clone(),
            discovered: Arc::default(),
            stop: stop.clone(),
            limits: Arc::new(limits()),
        };
        let task = tokio::spawn(run(path.to_owned(), feed, LastGoodObjects::default()));
        let (services, slices, others) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
        RunningSource { directory, updates, status, relist, stop, task, services, slices, others }
    }

    fn with_files(files: &[(&str, &str)]) -> RunningSource {
        let directory = directory(files);
        let path = directory.path().to_owned();
        RunningSource::start(directory, &path)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Replaces the file atomically, so that no reader sees an empty one.
    fn replace(&self, name: &str, text: &str) {
        self.write(".beside", text);
        fs::rename(self.path(".beside"), self.path(name)).unwrap();
    }

    fn apply(&mut self, (number, update): SourceMessage) {
        assert_eq!(number.get(), ClusterId(3));
        let Update::Reset { kind, objects, keep } = update else { panic!("{update:?}") };
        match kind {
            ObjectKind::Service => {
                let keep: BTreeSet<String> = keep.iter().map(|k| format!("{}/{}", k.namespace, k.name)).collect();
                self.services.retain(|name, _| keep.contains(name));
                self.services.extend(objects.into_iter().map(|object| match object {
                    Object::Service(service) => (service.key.to_string(), service.ports[0].number.get()),
                    other => panic!("{other:?}"),
                }));
            }
            ObjectKind::EndpointSlice => {
                let keep: BTreeSet<String> = keep.iter().map(|k| k.name.to_string()).collect();
                self.slices.retain(|name| keep.contains(name));
                self.slices.extend(objects.into_iter().map(|object| match object {
                    Object::Slice(slice) => slice.name.to_string(),
                    other => panic!("{other:?}"),
                }));
            }
            _ => self.others.extend(objects),
        }
    }

    /// Waits until exactly these Services exist with these ports.
    async fn wait_for_services(&mut self, expected: &[(&str, u16)]) {
        let expected: BTreeMap<String, u16> =
            expected.iter().map(|(name, port)| (format!("shop/{name}"), *port)).collect();
        self.wait_until(&format!("{expected:?}"), |source| source.services == expected).await;
    }

    async fn wait_until(&mut self, what: &str, condition: impl Fn(&RunningSource) -> bool) {
        let deadline = tokio::time::Instant::now() + DEADLINE;
        while !condition(self) {
            // Some counters change without an update, so the condition is also checked regularly.
            let look = tokio::time::Instant::now() + Duration::from_millis(20);
            if let Ok(message) = tokio::time::timeout_at(look, self.updates.recv()).await {
                self.apply(message.expect("the source is running"));
            }
            assert!(tokio::time::Instant::now() < deadline, "expected {what}, found {:?}", self.services);
        }
    }

    async fn stop(self) {
        self.stop.cancel();
        tokio::time::timeout(DEADLINE, self.task).await.expect("the source stops after cancellation").unwrap();
    }
}

#[tokio::test]
async fn edits_take_effect_and_invalid_files_keep_their_objects() {
    let mut source = RunningSource::with_files(&[("a.yaml", &service("a", 1)), ("b.yaml", &service("b", 1))]);
    source.wait_for_services(&[("a", 1), ("b", 1)]).await;
    source.write("a.yaml", &service("a", 2));
    source.wait_for_services(&[("a", 2), ("b", 1)]).await;
    source.write("c.yaml", &format!("{}---\n{}", service("c", 3), slice("c")));
    source.wait_for_services(&[("a", 2), ("b", 1), ("c", 3)]).await;
    source.wait_until("a slice", |source| source.slices.len() == 1).await;

    // Each text makes the file invalid in another way. A simultaneous change of another file shows that the
    // directory was read.
    let invalid = [
        "a: [".to_owned(),
        service("a", 70000),
        String::new(),
        service("a", 9).replace("Service", "Servise"),
        "apiVersion: v1\nkind: List\nitems: null".to_owned(),
        "\u{1}\u{2}".to_owned(),
    ];
    for (i, text) in invalid.iter().enumerate() {
        source.write("a.yaml", text);
        let port = i as u16 + 10;
        source.write("b.yaml", &service("b", port.into()));
        source.wait_for_services(&[("a", 2), ("b", port), ("c", 3)]).await;
    }
    source.write("a.yaml", &service("a", 4));
    source.write("c.yaml", &format!("a: [\n---\n{}---\n{}", service("c2", 5), slice("c")));
    source.wait_for_services(&[("a", 4), ("b", 15), ("c", 3), ("c2", 5)]).await;
    // An object from an invalid file is replaced if another file defines it.
    source.write("b.yaml", &service("c", 6));
    source.wait_for_services(&[("a", 4), ("c", 6), ("c2", 5)]).await;
    fs::remove_file(source.path("b.yaml")).unwrap();
    fs::remove_file(source.path("c.yaml")).unwrap();
    source.wait_for_services(&[("a", 4)]).await;
    source.wait_until("no slice", |source| source.slices.is_empty()).await;
    fs::remove_file(source.path("a.yaml")).unwrap();
    source.wait_for_services(&[]).await;
    assert!(source.status.last_contact().is_some());
    assert_eq!(source.status.skipped(SkipReason::Port), 1);
    source.stop().await;
}

#[tokio::test]
async fn replaced_and_renamed_files_are_noticed() {
    let mut source = RunningSource::with_files(&[("a.yaml", &service("a", 1))]);
    source.wait_for_services(&[("a", 1)]).await;
    // The new version is written to another file, which then replaces the old one.
    source.replace("a.yaml", &service("a", 2));
    source.wait_for_services(&[("a", 2)]).await;
    // The old version is renamed before the new one is written.
    fs::rename(source.path("a.yaml"), source.path("a.yaml~")).unwrap();
    source.write("a.yaml", &service("a", 3));
    source.wait_for_services(&[("a", 3)]).await;
    source.stop().await;
}

/// The kubelet updates a mounted ConfigMap by replacing a symbolic link.
#[tokio::test]
async fn an_update_of_a_mounted_config_map_is_noticed() {
    let directory = directory(&[]);
    let path = |name: &str| directory.path().join(name);
    for (version, port) in [("..1", 1), ("..2", 2)] {
        fs::create_dir(path(version)).unwrap();
        fs::write(path(version).join("a.yaml"), service("a", port)).unwrap();
    }
    symlink("..1", path("..data")).unwrap();
    symlink("..data/a.yaml", path("a.yaml")).unwrap();
    let mount = directory.path().to_owned();
    let mut source = RunningSource::start(directory, &mount);
    source.wait_for_services(&[("a", 1)]).await;
    symlink("..2", source.path("..data_tmp")).unwrap();
    fs::rename(source.path("..data_tmp"), source.path("..data")).unwrap();
    source.wait_for_services(&[("a", 2)]).await;
    source.stop().await;
}

#[tokio::test]
async fn a_missing_directory_keeps_its_objects_and_is_followed_again() {
    let directory = directory(&[]);
    let (here, there) = (directory.path().join("here"), directory.path().join("there"));
    fs::create_dir(&here).unwrap();
    fs::write(here.join("a.yaml"), service("a", 1)).unwrap();
    let mut source = RunningSource::start(directory, &here);
    source.wait_for_services(&[("a", 1)]).await;
    for port in [2, 3] {
        let errors = source.status.errors(ErrorReason::Directory);
        fs::rename(&here, &there).unwrap();
        source.wait_until("an error", |source| source.status.errors(ErrorReason::Directory) > errors).await;
        source.wait_for_services(&[("a", port - 1)]).await;
        // The first time, the old directory returns. The second time, it is created anew, possibly with the
        // same inode.
        if port == 2 {
            fs::rename(&there, &here).unwrap();
        } else {
            fs::remove_dir_all(&there).unwrap();
            fs::create_dir(&here).unwrap();
        }
        fs::write(here.join("a.yaml"), service("a", port.into())).unwrap();
        source.wait_for_services(&[("a", port)]).await;
        // Later changes are noticed as well.
        fs::write(here.join("b.yaml"), service("b", port.into())).unwrap();
        source.wait_for_services(&[("a", port), ("b", port)]).await;
        fs::remove_file(here.join("b.yaml")).unwrap();
        source.wait_for_services(&[("a", port)]).await;
    }
    assert_eq!(source.status.skipped(SkipReason::Unreadable), 2, "one report each time the directory is missing");
    source.stop().await;
}

/// The replacement is faster than the check interval, and the new directory often has the same inode.
#[tokio::test]
async fn a_replaced_directory_is_followed() {
    let directory = directory(&[]);
    let here = directory.path().join("here");
    let renew = |port: u32| {
        fs::create_dir(&here).unwrap();
        fs::write(here.join("a.yaml"), service("a", port)).unwrap();
    };
    renew(1);
    let mut source = RunningSource::start(directory, &here);
    source.wait_for_services(&[("a", 1)]).await;
    for port in [2, 4, 6] {
        fs::remove_dir_all(&here).unwrap();
        renew(port.into());
        source.wait_for_services(&[("a", port)]).await;
        fs::write(here.join("a.yaml"), service("a", u32::from(port) + 1)).unwrap();
        source.wait_for_services(&[("a", port + 1)]).await;
    }
    source.stop().await;
}

/// Opening and closing files cause events. If the source reacted to its own, it would read without end.
#[tokio::test]
async fn reading_does_not_trigger_another_reading() {
    let mut source = RunningSource::with_files(&[("a.yaml", &service("a", 1))]);
    source.wait_for_services(&[("a", 1)]).await;
    source.replace("a.yaml", &service("a", 2));
    source.wait_for_services(&[("a", 2)]).await;
    // Late events of the replacement may cause another reading. After that, nothing happens until the rescan.
    let mut readings = 0;
    let mut last = source.status.last_contact();
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        readings += usize::from(source.status.last_contact() != last);
        last = source.status.last_contact();
    }
    assert!(readings <= 4, "expected at most 4 readings without changes, found {readings}");
    source.stop().await;
}

#[tokio::test]
async fn a_changed_link_to_a_directory_is_followed() {
    let directory = directory(&[]);
    let path = |name: &str| directory.path().join(name);
    for (version, port) in [("v1", 1), ("v2", 2)] {
        fs::create_dir(path(version)).unwrap();
        fs::write(path(version).join("a.yaml"), service("a", port)).unwrap();
    }
    symlink("v1", path("current")).unwrap();
    let current = path("current");
    let mut source = RunningSource::start(directory, &current);
    source.wait_for_services(&[("a", 1)]).await;
    symlink("v2", source.path("next")).unwrap();
    fs::rename(source.path("next"), &current).unwrap();
    source.wait_for_services(&[("a", 2)]).await;
    source.stop().await;
}

/// The target of a link is outside of the watched directory and causes no events.
#[tokio::test]
async fn a_rescan_finds_changes_without_events() {
    let elsewhere = directory(&[("a", &service("a", 1))]);
    let directory = directory(&[]);
    symlink(elsewhere.path().join("a"), directory.path().join("a.yaml")).unwrap();
    let path = directory.path().to_owned();
    let mut source = RunningSource::start(directory, &path);
    source.wait_for_services(&[("a", 1)]).await;
    fs::write(elsewhere.path().join("a"), service("a", 2)).unwrap();
    source.wait_for_services(&[("a", 2)]).await;
    source.stop().await;
}

#[tokio::test]
async fn a_relist_sends_everything_and_an_unchanged_directory_nothing() {
    let mut source = RunningSource::with_files(&[("a.yaml", &service("a", 1)), ("bad.yaml", "a: [")]);
    source.wait_for_services(&[("a", 1)]).await;
    source.wait_until("read", |source| source.status.lists() == 1).await;
    for request in 1..=3 {
        source.relist.notify_one();
        source.wait_until("another list", |source| source.status.lists() == request + 1).await;
    }
    assert_eq!((source.status.relists(), source.status.skipped(SkipReason::Syntax)), (3, 1));
    // A rewritten but unchanged file counts as contact, and nothing is sent. The next change causes the fifth list.
    let contact = source.status.last_contact();
    source.replace("a.yaml", &service("a", 1));
    source.wait_until("contact", |source| source.status.last_contact() > contact).await;
    source.replace("a.yaml", &service("a", 2));
    source.wait_for_services(&[("a", 2)]).await;
    source.wait_until("read", |source| source.status.lists() >= 5).await;
    assert_eq!(source.status.lists(), 5);
    source.stop().await;
}

#[tokio::test]
async fn a_directory_may_be_created_later() {
    let directory = directory(&[]);
    let later = directory.path().join("later");
    let mut source = RunningSource::start(directory, &later);
    source.wait_until("an error", |source| source.status.errors(ErrorReason::Directory) > 0).await;
    assert_eq!(source.status.lists(), 0, "a missing directory does not count as empty");
    assert_eq!(source.status.last_contact(), None);
    fs::create_dir(&later).unwrap();
    fs::write(later.join("a.yaml"), service("a", 1)).unwrap();
    source.wait_for_services(&[("a", 1)]).await;
    source.stop().await;
}

#[tokio::test]
async fn the_source_stops_while_the_receiver_is_busy() {
    let source = RunningSource::with_files(&[("a.yaml", &service("a", 1))]);
    for _ in 0..10 {
        source.relist.notify_one();
        tokio::task::yield_now().await;
    }
    source.stop().await;
}

#[test]
fn load_balancer_addresses_are_read() {
    let directory = directory(&[("a.yaml", &service("a", 1))]);
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(contents.services[0].ingress, ["198.51.100.7".parse::<IpAddr>().unwrap()]);
}
