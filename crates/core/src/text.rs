//! Texts of users and other programs in messages.

/// Length in bytes that is enough to recognise a value in an error message.
pub const MAX_QUOTED: usize = 80;

/// Returns `text`, or its start and an ellipsis if it is longer than `max` bytes. The ellipsis counts as three of them.
pub fn clip(text: &str, max: usize) -> String {
    if text.len() <= max {
        return text.to_owned();
    }
    format!("{}...", &text[..text.floor_char_boundary(max.saturating_sub(3))])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_cut_between_characters_and_within_the_limit() {
        assert_eq!([9, 8, 6, 5].map(|max| clip("€€€", max)), ["€€€", "€...", "€...", "..."]);
    }
}
