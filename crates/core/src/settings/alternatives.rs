//! Suggestions for misspelt words.

/// Allowed words, and the one that resembles the written word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alternatives {
    pub possible: Vec<String>,
    pub nearest: Option<String>,
}

impl Alternatives {
    pub fn new<S: AsRef<str>>(written: &str, possible: &[S]) -> Alternatives {
        let lower = written.to_ascii_lowercase();
        let nearest = possible
            .iter()
            .map(|word| (strsim::osa_distance(&lower, &word.as_ref().to_ascii_lowercase()), word.as_ref()))
            // A word with up to a third of its letters wrong counts as a typing error.
            .filter(|(distance, word)| *distance <= word.len() / 3)
            .min_by_key(|(distance, _)| *distance)
            .map(|(_, word)| word.to_owned());
        Alternatives { possible: possible.iter().map(|word| word.as_ref().to_owned()).collect(), nearest }
    }
}
