//! Tests of a running source whose directory changes.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::time::{Duration, Instant};

use signpost_core::index::Update;
use signpost_core::model::{Category, ClusterId};
use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{cluster, directory, limits, service, slice};
use crate::source::manifests::*;
use crate::source::status::{ErrorReason, SourceStatus};
use crate::source::{Feed, SharedClusterId, SourceData, SourceMessage};

/// Deadline for changes to take effect. They need a second, or ten seconds for a rescan, but longer on a
/// loaded machine.
const DEADLINE: Duration = Duration::from_secs(40);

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
        let relist = Arc::new(Notify::new());
        let stop = CancellationToken::new();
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
        let services = BTreeMap::new();
        let slices = BTreeSet::new();
        let others = Vec::new();
        RunningSource { directory, updates, status, relist, stop, task, services, slices, others }
    }

    fn with_files(files: &[(&str, &str)]) -> RunningSource {
        let directory = directory(files);
        let path = directory.path().to_owned();
        RunningSource::start(directory, &path)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Replaces the file atomically, so that no reader sees an empty one.
    pub(super) fn replace(&self, name: &str, text: &str) {
        self.write(".beside", text);
        fs::rename(self.path(".beside"), self.path(name)).unwrap();
    }

    fn apply(&mut self, (number, data): SourceMessage) {
        let SourceData::Update(update) = data else { panic!("only peers send copies") };
        assert_eq!(number.get(), ClusterId(3));
        match update {
            Update::Apply(object) => self.insert(object),
            Update::Delete(kind, key) => self.retain(kind, |name| *name != key.to_string()),
            Update::Reset { kind, objects, keep } => {
                self.retain(kind, |name| keep.iter().any(|key| *name == key.to_string()));
                objects.into_iter().for_each(|object| self.insert(object));
            }
        }
    }

    fn insert(&mut self, object: Object) {
        match &object {
            Object::Service(service) => {
                self.services.insert(service.key.to_string(), service.ports[0].number.get());
            }
            Object::Slice(_) => drop(self.slices.insert(object.key().to_string())),
            _ => self.others.push(object),
        }
    }

    fn retain(&mut self, kind: ObjectKind, is_kept: impl Fn(&String) -> bool) {
        self.services.retain(|name, _| kind != ObjectKind::Service || is_kept(name));
        self.slices.retain(|name| kind != ObjectKind::EndpointSlice || is_kept(name));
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
    assert_eq!(source.status.skipped(Category::Port), 1);
    source.stop().await;
}

#[tokio::test]
async fn conditions_change_only_for_the_changed_file() {
    let mut source = RunningSource::with_files(&[("a.yaml", &service("a", 0)), ("b.yaml", &service("b", 1))]);
    source.wait_for_services(&[("b", 1)]).await;
    for (text, invalid, errors) in [(service("b", 0), "ab", 0), ("a: [".to_owned(), "a", 1), (service("b", 2), "a", 0)]
    {
        source.replace("b.yaml", &text);
        let is_reported = |source: &RunningSource| {
            let conditions = source.status.conditions();
            let names: String = conditions.invalid().map(|(_, key, _)| &*key.name).collect();
            names == invalid && conditions.errors().count() == errors
        };
        source.wait_until(&text, is_reported).await;
    }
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
    let here = directory.path().join("here");
    let there = directory.path().join("there");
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
    assert_eq!(source.status.skipped(Category::Unreadable), 2, "one report each time the directory is missing");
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
    assert_eq!((source.status.relists(), source.status.skipped(Category::Syntax)), (3, 1));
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
