//! Current notes of all services, with their counts and their log messages.

use std::collections::BTreeMap;
use std::time::Duration;

use strum::VariantArray;
use tracing::{info, warn};

use crate::model::{Category, FederatedKey, FederatedService, Moment, Note};
use crate::settings::Config;

/// Maximum number of a service's new notes (reasons why answers omit something) that are logged one by one.
const MAX_PER_SERVICE: usize = 20;
/// Maximum number of services per [`WINDOW`] whose omitted records are logged. One wrong rule can affect 100,000 names.
const MAX_SERVICES: usize = 1_000;
const WINDOW: Duration = Duration::from_secs(60);

/// Current notes (reasons why answers omit something) of each service and host name.
#[derive(Default)]
pub struct Notes {
    by_service: BTreeMap<FederatedKey, Vec<Note>>,
    /// Number of notes in each category. Counting on demand would be slow, as 100,000 services may have notes.
    counts: BTreeMap<Category, u64>,
}

impl Notes {
    /// Replaces a service's notes (reasons why answers omit something) with the sorted `notes`. Returns the new ones.
    pub(super) fn set(&mut self, key: &FederatedKey, notes: Vec<Note>) -> Vec<Note> {
        if self.get(key) == notes {
            return Vec::new();
        }
        let before = if notes.is_empty() {
            self.by_service.remove(key).unwrap_or_default()
        } else {
            self.by_service.insert(key.clone(), notes.clone()).unwrap_or_default()
        };
        for note in &before {
            *self.counts.entry(note.category()).or_default() -= 1;
        }
        for note in &notes {
            *self.counts.entry(note.category()).or_default() += 1;
        }
        // A headless Service can have a note for each of its 20,000 pods.
        notes.into_iter().filter(|note| before.binary_search(note).is_err()).collect()
    }

    pub fn get(&self, key: &FederatedKey) -> &[Note] {
        self.by_service.get(key).map_or(&[], Vec::as_slice)
    }

    pub fn count(&self, category: Category) -> u64 {
        self.counts.get(&category).copied().unwrap_or_default()
    }

    /// Returns the notes (reasons why answers omit something) of the selected categories, sorted by service. Their number
    /// is known, so the scan stops after the last one, and does not start if there are none.
    pub fn select(&self, is_selected: impl Fn(Category) -> bool) -> impl Iterator<Item = (&FederatedKey, &Note)> {
        let categories = Category::VARIANTS.iter().copied().filter(|category| is_selected(*category));
        let count: u64 = categories.map(|category| self.count(category)).sum();
        let all = self.by_service.iter().flat_map(|(key, notes)| notes.iter().map(move |note| (key, note)));
        all.filter(move |(_, note)| is_selected(note.category())).take(count as usize)
    }
}

/// Formats a note (reason why answers omit something) of the service `key` as a sentence. `config` has the cluster names.
pub fn note_sentence(config: &Config, key: &FederatedKey, note: &Note) -> String {
    match note.cluster {
        Some(cluster) => format!("{} {key}: {note}", config.cluster(cluster).name),
        None => format!("{key}: {note}"),
    }
}

/// Writer of log messages about omitted names and addresses. It limits their number; the metrics count all notes.
#[derive(Default)]
pub(super) struct NoteLog {
    window_start: Moment,
    /// Number of services logged since `window_start`: those with warnings, and those with only informational notes.
    services: [usize; 2],
}

impl NoteLog {
    /// Logs those `notes` of a service that describe an omitted name or address, as far as the limits allow.
    pub fn write(&mut self, config: &Config, service: &FederatedService, notes: &[Note], now: Moment) {
        let mut omissions = notes.iter().filter(|note| note.category().is_omission()).peekable();
        let is_harmless = omissions.clone().all(|note| note.category().is_harmless());
        if omissions.peek().is_none() {
            return;
        }
        if !self.has_space(is_harmless, now) {
            return;
        }

        let origins = service.backends.iter().filter_map(|backend| backend.origin.as_deref());
        let route = origins.flat_map(|origin| &origin.routes).next();
        for note in omissions.by_ref().take(MAX_PER_SERVICE) {
            let reason = note.category().label();
            let sentence = note_sentence(config, &service.key, note);
            // A note without a subject names no object, so the log adds the name's first route.
            let route = route.filter(|_| note.subject.is_none()).map(ToString::to_string);
            if is_harmless { info!(reason, "{sentence}") } else { warn!(reason, route, "{sentence}") }
        }
        let more = omissions.count();
        if more > 0 {
            warn!(service = %service.key, more, "more names and addresses of this service are omitted from answers");
        }
    }

    /// Counts one more service against the log's rate limit, and reports whether its notes may still be logged. Services
    /// with only informational notes (`is_harmless`) have a separate limit, so that they do not displace warnings.
    fn has_space(&mut self, is_harmless: bool, now: Moment) -> bool {
        if now - self.window_start >= WINDOW {
            *self = NoteLog { window_start: now, services: [0; 2] };
        }
        let count = &mut self.services[usize::from(is_harmless)];
        *count += 1;
        if *count == MAX_SERVICES + 1 && !is_harmless {
            warn!(
                limit = MAX_SERVICES,
                "too many warnings about names that are left out of the answers, logging no more of them for up to 60 s"
            );
        }
        *count <= MAX_SERVICES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ClusterId, Reason};

    #[test]
    fn notes_are_counted_by_category() {
        let note = |n: u8| match n % 3 {
            0 => Note::from(Reason::TooManyAddresses { omitted: n.into(), limit: 1 }),
            cluster => Note::in_cluster(
                ClusterId(cluster.into()),
                Reason::UndeclaredAddress { address: [10, 0, cluster, n].into(), is_special_purpose: true },
            ),
        };
        let key = |n: u8| crate::test_support::key("ns", &format!("s{n}"));
        let mut notes = Notes::default();
        let mut expected = BTreeMap::<FederatedKey, Vec<Note>>::new();
        for step in 0..200_u8 {
            // The number and the categories of a service's notes change with each step.
            let mut current: Vec<Note> =
                (0..step.wrapping_mul(7) % 4).map(|i| note(i.wrapping_add(step / 16))).collect();
            current.sort();
            let before = expected.insert(key(step % 5), current.clone()).unwrap_or_default();
            let new: Vec<Note> = current.iter().filter(|note| !before.contains(note)).cloned().collect();
            assert_eq!(notes.set(&key(step % 5), current), new, "step {step}");
            for &category in Category::VARIANTS {
                let count = expected.values().flatten().filter(|note| note.category() == category).count();
                let selected = notes.select(|other| other == category).count();
                assert_eq!((notes.count(category) as usize, selected), (count, count), "step {step}");
            }
        }
        assert!(notes.select(|_| true).count() > 0);
        for n in 0..5 {
            notes.set(&key(n), Vec::new());
        }
        assert!(Category::VARIANTS.iter().all(|category| notes.count(*category) == 0));
    }

    #[test]
    fn warnings_have_their_own_limit_for_each_minute() {
        let mut log = NoteLog::default();
        let mut logged = |is_harmless, seconds| {
            (0..5_000).filter(|_| log.has_space(is_harmless, Moment(Duration::from_secs(seconds)))).count()
        };
        assert_eq!([logged(true, 1), logged(false, 2), logged(false, 59), logged(false, 60)], [1_000, 1_000, 0, 1_000]);
    }
}
