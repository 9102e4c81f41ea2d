//! Comparison of the ports of one list, for the flags in a service's entry.

use std::borrow::Borrow;

use super::ports::{REPEATED_NUMBER, REPEATED_PORT};
use crate::model::Port;

/// Finder of repeated ports in a port list. The buffers are reused for the next list.
///
/// The ports are sorted instead of comparing each one with all others. A pod can be in 1,000 EndpointSlices with 100 ports
/// each, and this work delays the updates of all clusters.
#[derive(Default)]
pub(super) struct PortComparison {
    /// Result for each port: whether it duplicates another port ([`REPEATED_PORT`]) or its number ([`REPEATED_NUMBER`]).
    pub flags: Vec<u8>,
    /// Scratch buffer with the indexes of the compared ports, sorted so that duplicates are adjacent.
    order: Vec<u16>,
}

impl PortComparison {
    /// Marks the repeated ones among `ports` (at most 65,536) in `flags`. Returns true if no two ports share name and
    /// protocol.
    pub fn compare<P: Borrow<Port>>(&mut self, ports: &[P]) -> bool {
        let PortComparison { flags, order } = self;
        flags.clear();
        flags.resize(ports.len(), 0);
        if ports.len() < 2 {
            return true;
        }
        let port = |index: u16| <P as Borrow<Port>>::borrow(&ports[usize::from(index)]);
        order.clear();
        order.extend((0..ports.len()).map(|index| index as u16));

        // Ports with the same name and protocol become adjacent, and the first of several equal ports stays first.
        order.sort_unstable_by(|&a, &b| port(a).cmp(port(b)).then(a.cmp(&b)));
        let mut has_distinct_names = true;
        for pair in order.windows(2) {
            let before = port(pair[0]);
            let after = port(pair[1]);
            if before.name == after.name && before.protocol == after.protocol {
                has_distinct_names = false;
                if before.number == after.number {
                    flags[usize::from(pair[1])] |= REPEATED_PORT;
                }
            }
        }

        // Named ports precede an unnamed one, because some SRV answers contain only named ports.
        order.sort_unstable_by_key(|&index| (port(index).number, port(index).name.is_none(), index));
        for pair in order.windows(2) {
            if port(pair[0]).number == port(pair[1]).number {
                flags[usize::from(pair[1])] |= REPEATED_NUMBER;
            }
        }
        has_distinct_names
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::model::{Label, Protocol};

    fn port(name: &str, protocol: Protocol, number: u16) -> Port {
        Port { name: Label::parse(name).ok(), protocol, number: number.try_into().unwrap() }
    }

    #[test]
    fn repeated_ports_and_numbers_have_flags() {
        use Protocol::{Tcp, Udp};
        const BOTH: u8 = REPEATED_PORT | REPEATED_NUMBER;
        let web = port("web", Tcp, 80);
        let dns = port("dns", Udp, 53);
        let unnamed = port("", Tcp, 80);
        let cases: [(&[&Port], &[u8], bool); 8] = [
            (&[], &[], true),
            (&[&web], &[0], true),
            (&[&web, &dns], &[0, 0], true),
            (&[&web, &dns, &web, &web], &[0, 0, BOTH, BOTH], false),
            // The named port counts as the first one with its number.
            (&[&unnamed, &web], &[REPEATED_NUMBER, 0], true),
            (&[&port("dns", Tcp, 53), &dns], &[0, REPEATED_NUMBER], true),
            (&[&web, &port("web", Tcp, 81)], &[0, 0], false),
            (&[&port("z", Tcp, 80), &port("a", Tcp, 80)], &[0, REPEATED_NUMBER], true),
        ];
        let mut comparison = PortComparison::default();
        for (ports, flags, has_distinct_names) in cases {
            assert_eq!(comparison.compare(ports), has_distinct_names, "{ports:?}");
            assert_eq!(comparison.flags, flags, "{ports:?}");
        }
    }

    /// Port that counts how often it is read.
    struct CountedPort<'a>(Port, &'a Cell<usize>);

    impl Borrow<Port> for CountedPort<'_> {
        fn borrow(&self) -> &Port {
            self.1.set(self.1.get() + 1);
            &self.0
        }
    }

    #[test]
    fn the_work_grows_in_proportion_to_the_number_of_ports() {
        let reads = |count: u16| {
            let reads = Cell::new(0);
            // Neither the names nor the numbers are in order.
            let ports: Vec<CountedPort<'_>> = (0..count)
                .map(|n| CountedPort(port(&format!("p{}", n.reverse_bits()), Protocol::Tcp, (n ^ 0x2A5) + 1), &reads))
                .collect();
            assert!(PortComparison::default().compare(&ports));
            reads.get()
        };
        // Sorting 16 times as many ports takes about 25 times as many steps, comparing all pairs 256 times.
        let few = reads(1_000);
        let many = reads(16_000);
        assert!(many < 50 * few, "{few} and {many} reads");
    }
}
