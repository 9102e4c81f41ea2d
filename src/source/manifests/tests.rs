use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;

use tempfile::TempDir;

use signpost_core::model::Category;

use super::*;

mod changes;
mod following;

impl DirectoryContents {
    fn services(&self) -> Vec<&signpost_core::model::Service> {
        let objects = self.objects.values().flatten();
        objects.filter_map(|object| if let Object::Service(service) = object { Some(service) } else { None }).collect()
    }
}

fn cluster() -> ClusterConfig {
    ClusterConfig::named("one")
}

fn limits() -> Limits {
    Limits { objects_per_cluster: 10_000, endpoints_per_service: 1000, ..Limits::default() }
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
    contents.services().iter().map(|service| service.key.to_string()).collect()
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
    let slices: Vec<String> =
        contents.objects[&ObjectKind::EndpointSlice].iter().map(|slice| slice.key().name.to_string()).collect();
    assert_eq!(slices, ["b-1", "c-1", "d-1"]);
}

#[test]
fn every_problem_is_reported_with_its_location() {
    let bad_list = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Service\n  metadata: {name: l, namespace: shop}\n  \
                    spec:\n    ports:\n    - port: x\n- 5\n";
    let cases: &[(&str, &str, Category)] = &[
        (&service("a", 0), "bad.yaml:10: Service shop/a: spec.ports[0].port: \"0\" is", Category::Port),
        (
            &format!("---\n{}---\n{}", service("a", 1), service("b", 70000)),
            "bad.yaml:26: Service shop/b: spec.ports[0].port: \"70000\" is",
            Category::Port,
        ),
        (
            &service("a", 1).replace("198.51.100.7", "999.1.1.1"),
            "bad.yaml:14: Service shop/a: status",
            Category::Address,
        ),
        (&service("A", 1), "bad.yaml:4: Service shop/A: metadata.name", Category::Name),
        (bad_list, "bad.yaml:9: Service shop/l: items[0].spec.ports[0].port: invalid type", Category::Type),
        (bad_list, "bad.yaml:10: items[1]: expected a Kubernetes object, found a number", Category::Type),
        ("a: [\n", ": cannot be parsed: ", Category::Syntax),
        ("a: 1\n--- \n\"x", "bad.yaml:3: cannot be parsed: ", Category::Syntax),
        ("kind: Service\n", "bad.yaml:1: apiVersion: expected a string", Category::Type),
        ("apiVersion: v1\nkind: [Service]\n", "bad.yaml:2: kind: expected a string, found a list", Category::Type),
        ("apiVersion: apps/v1\nkind: Deployment\n", "bad.yaml:1: kind \"Deployment\" of", Category::UnknownKind),
        ("apiVersion: serving.knative.dev/v1\nkind: Service\n", "kind \"Service\" of", Category::UnknownKind),
        ("apiVersion: v1\nkind: service\n", "kind \"service\" of", Category::UnknownKind),
        ("apiVersion: v1\nkind: List\nitems: null\n", "bad.yaml:3: items: \"null\" is not a list", Category::List),
        ("apiVersion: v1\nkind: List\n", "bad.yaml:1: items: \"null\" is not a list", Category::List),
        ("apiVersion: v1\nkind: List\nitems: {}\n", "bad.yaml:3: items: expected a list, found a map", Category::Type),
        ("just text", "the document: expected a Kubernetes object, found a string", Category::Type),
        ("\n  \n", "is empty", Category::Syntax),
    ];
    for &(text, expected, reason) in cases {
        let directory = directory(&[("bad.yaml", text), ("good.yaml", &service("good", 1))]);
        let contents = read(directory.path(), &cluster(), &limits());
        let problems = problems(&directory, &contents);
        assert!(problems.iter().any(|p| p.starts_with("bad.yaml") && p.contains(expected)), "{text}\n{problems:#?}");
        assert!(contents.problems.iter().any(|problem| problem.problem.category() == reason), "{text}\n{problems:#?}");
        assert_eq!(contents.services().last().unwrap().key.to_string(), "shop/good");
    }
}

#[test]
fn the_first_of_two_definitions_is_used() {
    let directory = directory(&[("a.yaml", &service("x", 1)), ("b.yaml", &service("x", 2))]);
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(contents.services().len(), 1);
    assert_eq!(contents.services()[0].ports[0].number.get(), 1);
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
    assert_eq!(contents.services().len(), 101);
    assert_eq!(contents.problems.len(), 100, "{:#?}", problems(&directory, &contents));
}

#[test]
fn limits_are_enforced_and_reported() {
    let many = (0..30).map(|i| format!("---\n{}", service(&format!("s{i}"), 1))).collect::<String>();
    let directory = directory(&[("a.yaml", &many), ("b.yaml", &service("b", 1)), ("c.yaml", &service("c", 1))]);
    let large = directory.path().join("large.yaml");
    fs::File::create(&large).unwrap().set_len(files::MAX_FILE_SIZE + 1).unwrap();
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(contents.services().len(), 32);
    assert_eq!(problems(&directory, &contents), ["large.yaml: exceeds the limit of 67108864 bytes"]);
    fs::remove_file(large).unwrap();
    // Files are read in the order of their names, so `c.yaml` is one too many.
    let empty: Vec<_> = (2..files::MAX_FILES).map(|i| directory.path().join(format!("b{i}.yaml"))).collect();
    empty.iter().for_each(|path| fs::write(path, "apiVersion: v1\nkind: List\nitems: []\n").unwrap());
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!((contents.services().len(), contents.problems[0].problem.category()), (31, Category::Limit));
    empty.iter().for_each(|path| fs::remove_file(path).unwrap());
    let few = Limits { objects_per_cluster: 10, ..limits() };
    let contents = read(directory.path(), &cluster(), &few);
    assert_eq!((contents.services().len(), contents.problems.len()), (10, 1));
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
    assert_eq!(contents.services().len(), 6_000);
}

#[test]
fn a_broken_link_is_reported() {
    let directory = directory(&[("b.yaml", &service("b", 1))]);
    symlink("nowhere", directory.path().join("a.yaml")).unwrap();
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!((names(&contents), contents.problems.len()), (vec!["shop/b".to_owned()], 1));
    assert_eq!(contents.problems[0].problem.category(), Category::Unreadable);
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
fn load_balancer_addresses_are_read() {
    let directory = directory(&[("a.yaml", &service("a", 1))]);
    let contents = read(directory.path(), &cluster(), &limits());
    assert_eq!(contents.services()[0].ingress, ["198.51.100.7".parse::<IpAddr>().unwrap()]);
}
