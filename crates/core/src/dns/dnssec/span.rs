//! Spans of minimally covering NSEC records (RFC 4470). Names are in wire form and lower case.
//!
//! Resolvers use a cached NSEC record to deny every name in its span (RFC 8198). So a span covers only the denied name, its
//! descendants, and names with a [reserved label](is_reserved_label).

use crate::dns::names::MAX_NAME_LENGTH;

const MAX_LABEL: usize = 63;

/// Reports whether a span may cover names with this label although nobody has asked for them. Signed zones have no such names.
pub fn is_reserved_label(label: &[u8]) -> bool {
    label.iter().any(|octet| matches!(octet, 0 | 255))
}

/// Builder for the span that covers the name `LABEL.PARENT`.
pub struct Span<'a> {
    pub label: &'a [u8],
    pub parent: &'a [u8],
}

impl Span<'_> {
    /// Appends the labels of the owner that precede the parent. Returns `None` if there is no such owner: for the label
    /// `\000`, or if the name is too long.
    pub fn push_owner(&self, out: &mut Vec<u8>) -> Option<()> {
        let (last, front) = self.label.split_last()?;
        let start = out.len();
        let has_space = has_space(self.label, self.parent);
        match *last {
            // `web` follows `wea\255` closely.
            1.. if has_space => push_label(out, front, &[previous_octet(*last), 255]),
            // The previous label itself can exist, and so can its children.
            1.. => {
                push_label(out, &[], &[255]);
                push_label(out, front, &[previous_octet(*last)]);
            }
            0 if front.is_empty() => return None,
            0 => {
                push_label(out, &[], &[255]);
                push_label(out, front, &[]);
            }
        }
        (out.len() - start + self.parent.len() <= MAX_NAME_LENGTH).then_some(())
    }
}

/// Appends the first name that follows all descendants of `LABEL.PARENT`. Returns `None` if `parent` has no such child.
pub fn push_next_sibling(out: &mut Vec<u8>, Span { label, parent }: &Span<'_>) -> Option<()> {
    if has_space(label, parent) {
        push_label(out, label, &[0]);
    } else {
        let last = label.iter().rposition(|octet| *octet < 255)?;
        // Upper-case letters sort like lower-case ones, so they are skipped.
        push_label(out, &label[..last], &[if label[last] == b'@' { b'[' } else { label[last] + 1 }]);
    }
    out.extend_from_slice(parent);
    Some(())
}

/// Appends the name that directly follows `name`, so that the span of an existing name covers nothing.
#[inline]
pub fn push_next_child(out: &mut Vec<u8>, name: &[u8]) -> Option<()> {
    if name.len() + 2 > MAX_NAME_LENGTH {
        let (label, parent) = name[1..].split_at(usize::from(name[0]));
        return push_next_sibling(out, &Span { label, parent });
    }
    out.extend_from_slice(&[1, 0]);
    out.extend_from_slice(name);
    Some(())
}

/// Reports whether `label` can have another octet.
fn has_space(label: &[u8], parent: &[u8]) -> bool {
    label.len() < MAX_LABEL && 2 + label.len() + parent.len() <= MAX_NAME_LENGTH
}

fn previous_octet(octet: u8) -> u8 {
    if octet == b'[' { b'@' } else { octet - 1 }
}

fn push_label(out: &mut Vec<u8>, front: &[u8], end: &[u8]) {
    out.push((front.len() + end.len()) as u8);
    out.extend_from_slice(front);
    out.extend_from_slice(end);
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::dns::names::NameLabels;

    /// Converts a name. hickory compares names in the canonical order (RFC 4034 section 6.1), and refuses long ones.
    fn parsed(wire: &[u8]) -> Name {
        Name::from_labels(NameLabels::new(wire)).expect("a valid name")
    }

    fn child(label: &[u8], parent: &[u8]) -> Vec<u8> {
        [&[label.len() as u8], label, parent].concat()
    }

    /// Labels of all lengths, whose ends have neighbouring and special octets.
    fn label() -> impl Strategy<Value = Vec<u8>> {
        let octet = prop::sample::select(&b"\x00\x01)*+-?@[\\_`abz{\xfe\xff"[..]);
        (prop::sample::select(&[0, 0, 1, 60, 61, 62][..]), vec(octet, 1..4))
            .prop_map(|(length, end)| [vec![b'a'; length], end].concat().into_iter().take(MAX_LABEL).collect())
    }

    /// Parents that leave little or much space for a label.
    fn parent() -> impl Strategy<Value = Vec<u8>> {
        let lengths =
            prop::sample::select(vec![&[3][..], &[63, 63, 60], &[63, 63, 61], &[63, 63, 63, 56], &[63, 63, 63, 58]]);
        lengths.prop_map(|lengths| lengths.iter().fold(vec![0], |name, length| child(&vec![b'p'; *length], &name)))
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 3_000, max_global_rejects: 30_000, ..ProptestConfig::default() })]

        #[test]
        fn no_span_contains_a_name_that_can_exist(label in label(), parent in parent(), others in vec((label(), label()), 20)) {
            let denied = child(&label, &parent);
            prop_assume!(denied.len() <= MAX_NAME_LENGTH);
            let span = Span { label: &label, parent: &parent };
            let mut owner = Vec::new();
            let mut next = Vec::new();
            if span.push_owner(&mut owner).and(push_next_sibling(&mut next, &span)).is_none() {
                prop_assert!(is_reserved_label(&label) || denied.len() >= MAX_NAME_LENGTH - 1);
                return Ok(());
            }
            let owner = parsed(&[owner, parent.clone()].concat());
            let next = parsed(&next);
            let denied = parsed(&denied);
            prop_assert!(owner < denied && denied < next && parsed(&parent).zone_of(&owner));
            prop_assert!(!denied.zone_of(&next), "a name below the denied one would prove that it exists");
            let front = &label[..label.len() - 1];
            let last = label[label.len() - 1];
            let neighbours = [vec![], vec![last.wrapping_sub(1)], vec![last.wrapping_add(1)], vec![last.wrapping_sub(1), b'z'], vec![last, b'-']];
            let neighbours = neighbours.map(|end| ([front, &end].concat().to_ascii_lowercase(), b"z".to_vec()));
            for (sibling, below) in others.into_iter().chain(neighbours).filter(|(sibling, _)| (1..=MAX_LABEL).contains(&sibling.len())) {
                for name in [child(&sibling, &parent), child(&below, &child(&sibling, &parent))] {
                    if name.len() <= MAX_NAME_LENGTH && sibling != label && !NameLabels::new(&name).any(is_reserved_label) {
                        // The owner itself must not exist either, because its record lists no types.
                        prop_assert!(parsed(&name) < owner || parsed(&name) >= next, "{} in {owner} to {next}", parsed(&name));
                    }
                }
            }
        }

        #[test]
        fn the_span_of_an_existing_name_is_empty(label in label(), parent in parent(), other in label()) {
            let name = child(&label, &parent);
            let mut next = Vec::new();
            prop_assume!(name.len() <= MAX_NAME_LENGTH && !is_reserved_label(&label));
            push_next_child(&mut next, &name).expect("a name follows");
            prop_assert!(parsed(&name) < parsed(&next));
            for other in [child(&other, &name), child(&other, &parent)].iter().filter(|other| other.len() <= MAX_NAME_LENGTH) {
                prop_assert!(parsed(other) <= parsed(&name) || parsed(other) >= parsed(&next));
            }
        }
    }
}
