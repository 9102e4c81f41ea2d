//! Cost of client locations: reading a database with 500,000 networks, and looking up addresses in it.
//!
//! Run `cargo bench --bench location_lookup`; add `-- --quick` for 50,000 networks.
//!
//! The first lines show the time to read the file and to build the lookup structure, and its memory. The
//! table shows nanoseconds per lookup. A UDP worker has 32 lookups in progress at the same time, so the last
//! two columns are relevant for queries.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::io::Cursor;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use signpost_core::location::mmdb_writer as mmdb;
use signpost_core::location::{GeoLocation, NetworkInfo, PrefixMap, read_database};
use signpost_core::memory::prefetch;
use signpost_core::model::View;
use signpost_core::random::Random;
use signpost_core::table::{ClientAddress, ClientContext, GeoMap, TableReader};
use signpost_core::test_support::{self, TestServer};

const NETWORKS: usize = 500_000;
const QUICK_NETWORKS: usize = 50_000;
/// Different locations: about as many as in a city database.
const CITIES: usize = 20_000;
const REGIONS: [&str; 8] = [
    "us-east-1",
    "us-west-2",
    "sa-east-1",
    "eu-west-1",
    "eu-central-1",
    "ap-south-1",
    "ap-northeast-1",
    "ap-southeast-2",
];
/// Lookups that a worker has in progress at the same time: one batch.
const BATCH: usize = 32;
/// Addresses of one round.
const LOOKUPS: usize = 1 << 20;
/// Rounds, of which the fastest counts.
const ROUNDS: usize = 7;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let count = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => NETWORKS,
        ["--quick"] => QUICK_NETWORKS,
        _ => {
            eprintln!("location_lookup: the only option is --quick");
            return ExitCode::FAILURE;
        }
    };
    let mut random = Random::new(1);
    let networks = networks(count, &mut random);
    let cities: Vec<mmdb::Value> = (0..CITIES).map(|_| random_city(&mut random)).collect();
    let file = mmdb::write(&cities, &networks);

    let locate = |known: NetworkInfo| Some(GeoLocation { coordinates: known.coordinates, ..GeoLocation::default() });

    let start = Instant::now();
    let places = match read_database(Cursor::new(&file), locate) {
        Ok(places) => places,
        Err(error) => {
            eprintln!("location_lookup: {error}");
            return ExitCode::FAILURE;
        }
    };
    let read = start.elapsed();
    let found = places.network_count();
    let clusters = REGIONS.iter().map(|region| test_support::cluster(region, region)).collect();
    let mut server =
        TestServer::new(test_support::config(clusters), "@ SOA ns1 hostmaster 1 3600 600 86400 180\n@ NS ns1\n");
    let start = Instant::now();
    let geo_map = GeoMap::new(&server.config, Vec::new(), vec![places]);
    let built = start.elapsed();
    println!("{count} networks ({found} ranges in a file of {:.1} MB), {CITIES} locations", file.len() as f64 / 1e6);
    println!("read the file:                {:>7.0} ms", milliseconds(read));
    println!("build:                        {:>7.0} ms", milliseconds(built));
    println!("orders of 8 clusters:         {:>7}", geo_map.client_orderings().orderings().count());
    println!("memory:                       {:>7.1} MB", geo_map.client_orderings().memory_size() as f64 / 1e6);

    let addresses_in_networks: Vec<IpAddr> = (0..LOOKUPS).map(|_| random_address(&networks, &mut random)).collect();
    let v4: Vec<IpAddr> = addresses_in_networks.iter().copied().filter(IpAddr::is_ipv4).collect();
    let v6: Vec<IpAddr> = addresses_in_networks.iter().copied().filter(IpAddr::is_ipv6).collect();
    let prefix_only = [&addresses_in_networks, &v4, &v6].map(|addresses| {
        let map = geo_map.client_orderings().prefixes(false);
        fastest(addresses, |round| in_map(map, round))
    });
    server.publisher.set_geo_map(geo_map);
    println!("ns per lookup                  one by one      {BATCH} in progress, as in a worker");
    println!("                         by address  subnet  by address  subnet");
    for (family, addresses) in [("all", &addresses_in_networks), ("IPv4", &v4), ("IPv6", &v6)] {
        let [exact, subnet] =
            [false, true].map(|subnet| fastest(addresses, |round| one_by_one(&server.reader, round, subnet)));
        let [exact_in_batches, subnet_in_batches] =
            [false, true].map(|subnet| fastest(addresses, |round| in_batches(&server.reader, round, subnet)));
        println!("lookup, {family:<17} {exact:>9.1} {subnet:>7.1} {exact_in_batches:>11.1} {subnet_in_batches:>7.1}");
    }
    println!(
        "prefix only, {BATCH} in progress: all {:.1}, IPv4 {:.1}, IPv6 {:.1}",
        prefix_only[0], prefix_only[1], prefix_only[2]
    );
    ExitCode::SUCCESS
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns the nanoseconds per lookup. `look_up` processes all addresses and returns a value that depends on
/// each result, so that the compiler cannot omit any.
fn fastest(addresses: &[IpAddr], look_up: impl Fn(&[IpAddr]) -> u64) -> f64 {
    let round = |_| {
        let start = Instant::now();
        black_box(look_up(black_box(addresses)));
        start.elapsed().as_nanos() as f64 / addresses.len() as f64
    };
    (0..ROUNDS).map(round).fold(f64::INFINITY, f64::min)
}

fn one_by_one(reader: &TableReader, addresses: &[IpAddr], subnet: bool) -> u64 {
    reader.with(|table| {
        let one = |address| checksum(table.client_context(View::External, || ClientAddress::new(address, subnet)));
        addresses.iter().map(one).fold(0, u64::wrapping_add)
    })
}

fn checksum(client_context: ClientContext<'_>) -> u64 {
    client_context.proximities().as_ptr().addr() as u64 + u64::from(client_context.scope())
}

/// Looks up addresses in the three steps of a worker, each for a whole batch. The data for one lookup is
/// prefetched during the others.
fn in_batches(reader: &TableReader, addresses: &[IpAddr], subnet: bool) -> u64 {
    let mut progress = [None; BATCH];
    let mut sum = 0;
    for batch in addresses.chunks(BATCH) {
        reader.with(|table| {
            for (progress, address) in progress.iter_mut().zip(batch) {
                *progress = table.prefetch_location(|| ClientAddress::new(address, subnet));
            }
            for (progress, address) in progress.iter_mut().zip(batch) {
                *progress = table.prefetch_ordering(ClientAddress::new(address, subnet).with_progress(*progress));
            }
            for (progress, address) in progress.iter().zip(batch) {
                let client_context = table
                    .client_context(View::External, || ClientAddress::new(address, subnet).with_progress(*progress));
                sum = u64::wrapping_add(sum, checksum(client_context));
            }
        });
    }
    sum
}

/// Looks up only the prefixes, without the order of clusters that follows from them.
fn in_map(map: &PrefixMap, addresses: &[IpAddr]) -> u64 {
    let mut progress = [map.begin(&addresses[0]).0; BATCH];
    let mut sum = 0;
    for batch in addresses.chunks(BATCH) {
        let progress = &mut progress[..batch.len()];
        for (progress, address) in progress.iter_mut().zip(batch) {
            let (first, next) = map.begin(address);
            prefetch(next);
            *progress = first;
        }
        for progress in progress.iter_mut() {
            let (second, last) = map.advance(*progress);
            prefetch(last);
            *progress = second;
        }
        for (progress, address) in progress.iter().zip(batch) {
            let (number, depth) = map.finish(*progress, address);
            sum = u64::wrapping_add(sum, u64::from(number) << 8 | u64::from(depth));
        }
    }
    sum
}

/// Generates networks. Four of five are IPv4, and nearly half of these are /24, as in the Internet's routing
/// table. IPv6 networks are in the blocks of the five registries.
fn networks(count: usize, random: &mut Random) -> Vec<(IpNet, usize)> {
    let mut networks = BTreeMap::new();
    while networks.len() < count {
        let net = if random.below(5) < 4 {
            let length = match random.below(10) {
                0..4 => 24,
                4..6 => 23,
                6..8 => 22,
                _ => 12 + random.below(10) as u8,
            };
            let first = (1 << 24) + random.below(0xDF00_0000);
            IpNet::new(Ipv4Addr::from_bits(first).into(), length)
        } else {
            let block = [0x240_u128, 0x260, 0x280, 0x2a0, 0x2c0][random.below(5) as usize];
            let rest = u128::from(random.draw()) << 52;
            IpNet::new(Ipv6Addr::from_bits(block << 116 | rest).into(), 29 + random.below(20) as u8)
        };
        if let Ok(net) = net {
            networks.insert(net.trunc(), random.below(CITIES as u32) as usize);
        }
    }
    networks.into_iter().collect()
}

fn random_address(networks: &[(IpNet, usize)], random: &mut Random) -> IpAddr {
    let (net, _) = networks[random.below(networks.len() as u32) as usize];
    match (net.network(), net.broadcast()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            let mask = last.to_bits() ^ first.to_bits();
            Ipv4Addr::from_bits(first.to_bits() | random.draw() as u32 & mask).into()
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            let mask = last.to_bits() ^ first.to_bits();
            let bits = u128::from(random.draw()) << 64 | u128::from(random.draw());
            Ipv6Addr::from_bits(first.to_bits() | bits & mask).into()
        }
        _ => net.addr(),
    }
}

fn random_city(random: &mut Random) -> mmdb::Value {
    let degrees = |random: &mut Random, most: u32| f64::from(random.below(2 * most * 100)) / 100.0 - f64::from(most);
    // Most people live between these latitudes.
    let latitude = degrees(random, 50) + 10.0;
    mmdb::city(latitude, degrees(random, 180), "XX", "EU")
}
