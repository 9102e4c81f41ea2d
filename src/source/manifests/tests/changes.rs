//! Tests of readings that cover only the changed files.

use proptest::prelude::*;
use signpost_core::index::Update;

use super::*;
use crate::source::manifests::state::{DirectoryState, Rescan};

/// State of a directory, and the Services that result from its updates.
#[derive(Default)]
struct Follower {
    state: DirectoryState,
    services: BTreeMap<ObjectKey, Object>,
}

impl Follower {
    fn read_all(&mut self, directory: &TempDir, limits: &Limits) {
        let updates = self.state.replace(read(directory.path(), &cluster(), limits), &cluster());
        self.apply(updates);
    }

    /// Returns a description of the updates.
    fn rescan(&mut self, directory: &TempDir, limits: &Limits) -> String {
        match self.state.rescan(directory.path(), &cluster(), limits) {
            Rescan::Unchanged => "unchanged".into(),
            Rescan::Changed(changes) => self.apply(changes.updates),
            Rescan::ReadAll => {
                self.read_all(directory, limits);
                "read all".into()
            }
        }
    }

    fn apply(&mut self, updates: Vec<Update>) -> String {
        let apply = |update| match update {
            Update::Apply(object) => {
                self.services.insert(object.key(), object.clone());
                format!("apply {}", object.key().name)
            }
            Update::Delete(_, key) => {
                self.services.remove(&key);
                format!("delete {}", key.name)
            }
            Update::Reset { kind, objects, keep } => {
                self.services.retain(|key, _| kind != ObjectKind::Service || keep.contains(key));
                self.services.extend(objects.into_iter().map(|object| (object.key(), object)));
                format!("list of {}", self.services.len())
            }
        };
        updates.into_iter().map(apply).collect::<Vec<_>>().join(", ")
    }
}

/// Writes a file with these documents. Without documents, the file is deleted.
fn write(directory: &TempDir, name: &str, documents: &[String]) {
    let path = directory.path().join(name);
    fs::write(&path, documents.join("---\n")).unwrap();
    if documents.is_empty() {
        fs::remove_file(path).unwrap();
    }
}

#[test]
fn only_changed_objects_are_sent() {
    let directory = directory(&[]);
    let mut follower = Follower::default();
    let deployments = |count| vec!["apiVersion: apps/v1\nkind: Deployment\n".to_owned(); count];
    for (name, documents, expected) in [
        ("many.yaml", (0..20).map(|i| service(&format!("s{i}"), 1)).collect(), "list of 20"),
        ("other.yaml", deployments(MAX_PROBLEMS), ""),
        ("unlisted.yaml", deployments(5), ""),
        ("a.yaml", vec![service("a", 1), service("b", 1)], "apply a, apply b"),
        ("a.yaml", vec![service("a", 1), service("b", 1)], "unchanged"),
        ("a.yaml", vec![service("a", 1), service("b", 2)], "apply b"),
        ("a.yaml", vec![service("c", 1), service("b", 2)], "apply c, delete a"),
        ("a.yaml", vec!["a: [".to_owned()], ""),
        ("other.yaml", vec![], "read all"),
        ("duplicate.yaml", vec![service("s1", 2)], "read all"),
        ("d.yaml", vec![service("d", 1)], "apply d"),
        ("duplicate.yaml", vec![], "read all"),
        ("many.yaml", vec![], "list of 3"),
        ("d.yaml", vec![], "delete d"),
    ] {
        write(&directory, name, &documents);
        assert_eq!(follower.rescan(&directory, &limits()), expected, "{name}");
    }
}

fn document() -> impl Strategy<Value = String> {
    // Port 0 is invalid.
    let service = || (0..12, 0..3_u32).prop_map(|(name, port)| service(&format!("s{name}"), port));
    let being_deleted =
        |text: String| text.replace("metadata:", "metadata:\n  deletionTimestamp: 2026-01-01T00:00:00Z");
    prop_oneof![6 => service(), 1 => service().prop_map(being_deleted), 1 => Just("a: [\n".to_owned())]
}

/// Number of random cases: few in `cargo test`, and many with `--release`.
const CASES: u32 = if cfg!(debug_assertions) { 32 } else { 256 };

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn reading_the_changed_files_equals_reading_all(
        edits in prop::collection::vec((0..4, prop::collection::vec(document(), 0..4), any::<bool>()), 1..20),
        objects_per_cluster in 2..16_u32,
    ) {
        let directory = directory(&[]);
        let limits = Limits { objects_per_cluster, ..limits() };
        let mut partial = Follower::default();
        let mut full = Follower::default();
        for (file, documents, is_noticed) in edits {
            write(&directory, &format!("{file}.yaml"), &documents);
            if is_noticed {
                partial.rescan(&directory, &limits);
                full.read_all(&directory, &limits);
                prop_assert_eq!(&partial.services, &full.services);
                prop_assert_eq!(&partial.state.problems, &full.state.problems);
                prop_assert_eq!(partial.state.more_problems, 0);
            }
        }
    }
}
