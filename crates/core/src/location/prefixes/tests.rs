//! Tests of the prefix map.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use proptest::prelude::*;

use super::*;

fn prefixes_from(list: &[(&str, u16)]) -> Vec<(IpNet, u16)> {
    list.iter().map(|(net, value)| (net.parse().unwrap(), *value)).collect()
}

fn exact_map(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> PrefixMap {
    PrefixMap::new(&[Layer::from_prefixes(prefixes)], 0)
}

/// Returns the map for source addresses, and that for client subnets if it is needed.
fn with_subnets(prefixes: Vec<(IpNet, u16)>) -> (PrefixMap, Option<PrefixMap>) {
    let layers = [Layer::from_prefixes(prefixes)];
    (PrefixMap::new(&layers, 0), PrefixMap::divides_subnets(&layers).then(|| PrefixMap::for_subnets(&layers)))
}

#[test]
fn a_lookup_returns_the_value_and_its_uniform_prefix() {
    let list = [
        ("0.0.0.0/1", 1),
        ("10.0.0.0/8", 2),
        ("10.1.0.0/16", 1),
        ("10.1.0.0/16", 3),
        ("10.1.2.128/25", 4),
        ("192.0.2.0/24", 5),
        ("192.0.3.0/24", 5),
        ("255.255.255.255/32", 6),
        ("2001:db8::/32", 7),
        ("::ffff:198.51.100.0/120", 8),
        ("fe80::/10", 9),
    ];
    let (map, subnets) = with_subnets(prefixes_from(&list));
    let subnets = subnets.expect("two prefixes are longer than /24");
    for (address, exact, subnet) in [
        ("0.0.0.0", (1, 5), (1, 5)),
        ("127.255.255.255", (1, 2), (1, 2)),
        ("10.2.0.0", (2, 15), (2, 15)),
        ("10.0.0.0", (2, 16), (2, 16)),
        ("10.255.255.255", (2, 9), (2, 9)),
        ("10.1.2.3", (3, 25), (3, 16)),
        ("10.1.2.200", (4, 25), (3, 16)),
        ("10.1.128.0", (3, 17), (3, 16)),
        ("192.0.2.1", (5, 23), (5, 23)),
        ("::ffff:192.0.3.1", (5, 23), (5, 23)),
        ("198.51.100.1", (8, 24), (8, 24)),
        ("255.255.255.255", (6, 32), (6, 24)),
        ("255.255.255.254", (0, 32), (6, 24)),
        ("255.255.254.255", (0, 24), (0, 24)),
        ("128.0.0.0", (0, 2), (0, 2)),
        ("2001:db8:ffff::", (7, 32), (7, 32)),
        ("::", (0, 3), (0, 3)),
        ("2001:db9::", (0, 32), (0, 32)),
        ("fe80::1", (9, 10), (9, 10)),
        ("ffff::", (0, 8), (0, 8)),
    ] {
        let address = address.parse().unwrap();
        assert_eq!((map.look_up(&address), subnets.look_up(&address)), (exact, subnet), "{address}");
    }
    let map = exact_map(prefixes_from(&[("::/0", 3), ("0.0.0.0/0", 2)]));
    assert_eq!(map.look_up(&"1.2.3.4".parse().unwrap()), (2, 0));
    assert_eq!(exact_map([]).look_up(&"::1".parse().unwrap()), (0, 0));
}

/// Networks whose addresses have several values: client subnets get the value of most addresses.
#[test]
fn a_divided_network_gets_the_value_of_most_addresses() {
    type Case<'a> = (&'a [(&'a str, u16)], &'a str, (u16, u8));
    let cases: [Case<'_>; 16] = [
        // A database has only the parts and no prefix around them.
        (&[("192.0.2.0/25", 1), ("192.0.2.128/26", 2), ("192.0.2.192/26", 1)], "192.0.2.0", (1, 24)),
        (&[("192.0.2.0/26", 1), ("192.0.2.64/26", 2), ("192.0.2.128/25", 2)], "192.0.2.0", (2, 24)),
        // Parts that are not adjacent count together.
        (
            &[("192.0.2.0/26", 1), ("192.0.2.64/26", 2), ("192.0.2.128/26", 1), ("192.0.2.192/26", 3)],
            "192.0.2.77",
            (1, 24),
        ),
        // Of equally common values, the first one counts, independent of its number and of the order.
        (&[("192.0.2.128/25", 1), ("192.0.2.0/25", 2)], "192.0.2.200", (2, 24)),
        // Addresses without a location have no preference.
        (&[("192.0.2.7/32", 3)], "192.0.2.0", (3, 24)),
        (&[("192.0.2.7/32", 3), ("192.0.2.8/31", 4)], "192.0.2.0", (4, 24)),
        // An exception within a wider prefix does not change the value of its /24.
        (&[("192.0.0.0/22", 1), ("192.0.2.7/32", 2)], "192.0.2.7", (1, 22)),
        (&[("192.0.0.0/22", 1), ("192.0.2.0/25", 2), ("192.0.2.128/32", 2)], "192.0.2.255", (2, 24)),
        (&[("192.0.0.0/22", 1), ("192.0.2.0/25", 2), ("192.0.2.128/32", 2)], "192.0.3.0", (1, 24)),
        // Divided neighbours with the same value share a scope.
        (&[("192.0.2.0/32", 1), ("192.0.3.255/32", 1)], "192.0.2.9", (1, 23)),
        // The first and the last network.
        (&[("0.0.0.1/32", 1), ("255.255.255.0/32", 2)], "0.0.0.0", (1, 24)),
        (&[("0.0.0.1/32", 1), ("255.255.255.0/32", 2)], "255.255.255.255", (2, 24)),
        // IPv6, with parts in the lower half of the address.
        (&[("2001:db8::/58", 1), ("2001:db8:0:40::/58", 2), ("2001:db8:0:80::/57", 2)], "2001:db8::", (2, 56)),
        (&[("2001:db8::/57", 1), ("2001:db8::/128", 2), ("2001:db8:0:80::/64", 3)], "2001:db8::", (1, 56)),
        (&[("2001:db8::/32", 1), ("2001:db8:0:1::/64", 2)], "2001:db8:0:1::", (1, 32)),
        (&[("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128", 5)], "ffff:ffff:ffff:ff00::", (5, 56)),
    ];
    for (list, address, expected) in cases {
        let subnets = with_subnets(prefixes_from(list)).1.expect("a network is divided");
        assert_eq!(subnets.look_up(&address.parse().unwrap()), expected, "{address} in {list:?}");
    }
    let undivided = prefixes_from(&[("192.0.2.0/24", 1), ("10.0.0.0/8", 2), ("2001:db8::/56", 3)]);
    assert_eq!(with_subnets(undivided).1, None);
}

/// Ranges that start or end in the lower half of an address.
#[test]
fn prefixes_longer_than_64_bits_are_found() {
    let list = [
        ("2001:db8::/32", 1),
        ("2001:db8:0:1::5/128", 2),
        ("2001:db8:0:1:8000::/65", 3),
        ("2001:db8:0:2::/65", 3),
        ("2001:db8:0:4::/65", 4),
        ("2001:db8:0:4:8000::/65", 4),
        ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128", 5),
        ("::/128", 6),
    ];
    let map = exact_map(prefixes_from(&list));
    for (address, expected) in [
        ("2001:db8::", (1, 64)),
        ("2001:db8:0:1::4", (1, 128)),
        ("2001:db8:0:1::5", (2, 128)),
        ("2001:db8:0:1::6", (1, 127)),
        ("2001:db8:0:1:7fff::", (1, 66)),
        ("2001:db8:0:1:8000::1", (3, 65)),
        ("2001:db8:0:2::1", (3, 65)),
        ("2001:db8:0:2:8000::1", (1, 65)),
        ("2001:db8:0:3::1", (1, 64)),
        ("2001:db8:0:4:8000::1", (4, 64)),
        ("2001:db8:0:5::", (1, 64)),
        ("2001:db8:0:6::", (1, 63)),
        ("::", (6, 128)),
        ("::1", (0, 128)),
        ("0:0:0:1::", (0, 64)),
        ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", (5, 128)),
        ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:fffe", (0, 128)),
        ("ffff:ffff:ffff:fffe::", (0, 64)),
    ] {
        assert_eq!(map.look_up(&address.parse().unwrap()), expected, "{address}");
    }
}

/// Few and many prefixes, spread and dense, so that all table sizes occur.
#[test]
fn tables_of_all_sizes_return_the_longest_match() {
    for (count, kinds) in [(1, 4), (20, 4), (400, 4), (6_000, 4), (70_000, 2)] {
        let mut state = 1u64;
        let mut draw = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((state >> 32) * below) >> 32
        };
        let mut list: Vec<(IpNet, u16)> = Vec::new();
        for n in 0..count {
            let value = draw(5) as u16;
            let near = u128::from(draw(1 << 16));
            let far = u128::from(draw(1 << 32));
            let (top, length) = match n % kinds {
                0 => (far, 22 + draw(3)),
                1 => (0x0a00_0000 | near, 22 + draw(11)),
                2 => (0x2400 << 16 | far >> 8, 29 + draw(36)),
                _ => (0x2400_0001 << 16 | near, 40 + draw(25)),
            };
            let net = match n % kinds {
                0 | 1 => IpNet::new(Ipv4Addr::from_bits(top as u32).into(), length as u8),
                2 => IpNet::new(Ipv6Addr::from_bits(top << 96 | near << 64).into(), length as u8),
                _ => IpNet::new(Ipv6Addr::from_bits(top << 80 | far << 48).into(), length as u8 + n as u8 % 8 * 9),
            };
            list.push((net.unwrap().trunc(), value));
        }
        let map = exact_map(list.iter().copied());
        check_all(&list, &map);
    }
}

/// Checks the value and the largest uniform prefix at both ends of each prefix and next to them.
fn check_all(list: &[(IpNet, u16)], map: &PrefixMap) {
    let numbers: HashMap<IpNet, u16> = list.iter().copied().collect();
    let longest = |address: IpAddr| {
        let most = if address.is_ipv4() { 32 } else { 128 };
        let mut nets = (0..=most).rev().map(|bits| IpNet::new(address, bits).unwrap().trunc());
        nets.find_map(|net| numbers.get(&net)).copied().unwrap_or(0)
    };
    let ends = list.iter().flat_map(|(net, _)| [Some(net.network()), Some(net.broadcast()), next(net.broadcast())]);
    let ends: BTreeMap<IpAddr, u16> = ends.flatten().map(|address| (address, longest(address))).collect();
    let differs = |block: IpNet, value| {
        let within = ends.range(block.network()..=block.broadcast());
        longest(block.network()) != value || within.into_iter().any(|(_, other)| *other != value)
    };
    for (&address, &number) in ends.iter().step_by(1 + ends.len() / 2_000) {
        let (value, depth) = map.look_up(&address);
        assert_eq!(value, number, "{address}");
        let block = IpNet::new(address, depth).unwrap().trunc();
        assert!(!differs(block, value), "{block} around {address} is too wide");
        assert!(block.supernet().is_none_or(|wider| differs(wider, value)), "{block} around {address} is too narrow");
    }
}

/// Generates prefixes in a small address space, so that many of them are nested.
fn prefixes() -> impl Strategy<Value = Vec<(IpNet, u16)>> {
    let v4 = (0u32..256, 22u8..=32)
        .prop_map(|(host, bits)| IpNet::new(Ipv4Addr::from_bits(0x0a00_0000 + host).into(), bits).unwrap());
    let v6 = (0u128..256, 54u8..=62)
        .prop_map(|(host, bits)| IpNet::new(Ipv6Addr::from_bits((0x2001 << 112) + (host << 66)).into(), bits).unwrap());
    prop::collection::vec((prop_oneof![v4, v6].prop_map(|net| net.trunc()), 0u16..4), 0..40)
}

fn longest_match(list: &[(IpNet, u16)], address: IpAddr) -> u16 {
    let matching = list.iter().filter(|(net, _)| net.contains(&address));
    matching.max_by_key(|(net, _)| net.prefix_len()).map_or(0, |(_, value)| *value)
}

/// Returns the value of most addresses in the /24 or /56 of `address`, by counting each address or /62.
fn most_common_match(list: &[(IpNet, u16)], address: IpAddr) -> u16 {
    let addresses: Vec<IpAddr> = match address {
        IpAddr::V4(a) => (0..256).map(|n| Ipv4Addr::from_bits(a.to_bits() & !255 | n).into()).collect(),
        IpAddr::V6(a) => {
            let first = a.to_bits() >> 72 << 72;
            (0..64).map(|n| Ipv6Addr::from_bits(first | n << 66).into()).collect()
        }
    };
    let values: Vec<u16> = addresses.iter().map(|address| longest_match(list, *address)).collect();
    let count = |value: u16| values.iter().filter(|other| **other == value).count();
    let known = values.iter().copied().filter(|value| *value != 0);
    known.fold(0, |best, value| if best == 0 || count(value) > count(best) { value } else { best })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_map_agrees_with_a_linear_search(list in prefixes(), subnet in any::<bool>()) {
        let (exact, subnets) = with_subnets(list.clone());
        let map = if subnet { subnets.unwrap_or(exact) } else { exact };
        let blocks = RefCell::new(HashMap::new());
        let expected = |address: IpAddr| {
            if !subnet {
                return longest_match(&list, address);
            }
            let block = IpNet::new(address, if address.is_ipv4() { 24 } else { 56 }).unwrap().trunc();
            *blocks.borrow_mut().entry(block).or_insert_with(|| most_common_match(&list, address))
        };
        let v4 = |n: u32| IpAddr::from(Ipv4Addr::from_bits(0x0a00_0000 - 8 + n));
        let v6 = |n: u32| IpAddr::from(Ipv6Addr::from_bits((0x2001 << 112) - (8 << 66) + (u128::from(n) << 66)));
        for address in (0..272).flat_map(|n| [v4(n), v6(n)]) {
            let (value, depth) = map.look_up(&address);
            prop_assert_eq!(value, expected(address), "{}", address);
            let deepest = if address.is_ipv4() { 24 } else { 56 };
            prop_assert!(!subnet || depth <= deepest, "{} {}", address, depth);
            // All addresses of the prefix have the value; the next wider prefix contains another value.
            let block = IpNet::new(address, depth).unwrap().trunc();
            let near: Vec<IpAddr> = (0..272).flat_map(|n| [v4(n), v6(n)]).collect();
            for other in near.iter().filter(|other| block.contains(*other)) {
                prop_assert_eq!(map.look_up(other), (value, depth), "{} {}", address, other);
            }
            if let Some(wider) = block.supernet() {
                let ends = list.iter().flat_map(|(net, _)| {
                    let first = net.network();
                    let last = net.broadcast();
                    [Some(first), Some(last), next(last)].into_iter().flatten()
                });
                let ends = ends.chain(near).chain([wider.network(), wider.broadcast()]);
                let mut others = ends.filter(|a| wider.contains(a));
                prop_assert!(others.any(|other| expected(other) != value), "the prefix around {} could be wider", address);
            }
        }
    }
}

fn next(address: IpAddr) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(a) => Ipv4Addr::from_bits(a.to_bits().checked_add(1)?).into(),
        IpAddr::V6(a) => Ipv6Addr::from_bits(a.to_bits().checked_add(1)?).into(),
    })
}
