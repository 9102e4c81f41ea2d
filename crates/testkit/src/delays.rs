//! Network namespaces with adjustable delays and losses between them. Threads forward the packets between TUN devices,
//! because not every kernel has netem.
#![allow(unsafe_code, reason = "calls the ioctl TUNSETIFF")]

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::namespace::NetworkNamespace;

/// Function that gets the sending site and the destination of a packet, and returns true to drop it.
type PacketFilter = Box<dyn FnMut(usize, Ipv4Addr) -> bool + Send>;

/// Sites that are connected over IPv4. It needs root. The threads end with the test process.
pub struct DelayedNetwork {
    /// Round-trip time in milliseconds, indexed by the two sites.
    times: Arc<Vec<Vec<AtomicU64>>>,
    filter: Arc<Mutex<PacketFilter>>,
}

impl DelayedNetwork {
    /// Returns the address of a site.
    pub fn address(site: usize) -> Ipv4Addr {
        Ipv4Addr::new(104, 16, site as u8, 1)
    }

    /// Creates `count` sites without delays, and returns their namespaces.
    pub fn start(count: usize) -> (DelayedNetwork, Vec<NetworkNamespace>) {
        let times: Arc<Vec<Vec<_>>> =
            Arc::new((0..count).map(|_| (0..count).map(|_| AtomicU64::new(0)).collect()).collect());
        let filter = Arc::new(Mutex::<PacketFilter>::new(Box::new(|_, _| false)));
        let sites: Vec<_> = (0..count).map(|_| NetworkNamespace::privileged()).collect();
        let devices: Vec<_> =
            sites.iter().map(|site| Arc::new(site.enter(open_tun).expect("root can create a TUN device"))).collect();
        for (from, site) in sites.iter().enumerate() {
            site.run(&format!("ip address add {}/16 dev wan", DelayedNetwork::address(from)));
            site.run("ip link set wan up");
            let lines: Vec<_> = devices.iter().map(|device| start_line(device.clone())).collect();
            let device = devices[from].clone();
            let times = times.clone();
            let filter = filter.clone();
            thread::spawn(move || {
                let mut buffer = [0; 2_048];
                while let Ok(length) = (&*device).read(&mut buffer) {
                    let destination = Ipv4Addr::new(buffer[16], buffer[17], buffer[18], buffer[19]);
                    let to = usize::from(destination.octets()[2]);
                    let is_dropped = || filter.lock().expect("filters do not panic")(from, destination);
                    if buffer[0] >> 4 == 4 && to < count && !is_dropped() {
                        let arrival = Instant::now() + Duration::from_millis(times[from][to].load(Relaxed)) / 2;
                        let _ = lines[to].send((arrival, buffer[..length].to_vec()));
                    }
                }
            });
        }
        (DelayedNetwork { times, filter }, sites)
    }

    /// Drops the packets between sites for which `filter` returns true, instead of those of the previous filter. Its
    /// arguments are the sending site and the destination.
    pub fn drop_packets(&self, filter: impl FnMut(usize, Ipv4Addr) -> bool + Send + 'static) {
        *self.filter.lock().expect("filters do not panic") = Box::new(filter);
    }

    /// Sets the round-trip time between two sites.
    pub fn set_milliseconds(&self, one: usize, other: usize, milliseconds: u64) {
        self.times[one][other].store(milliseconds, Relaxed);
        self.times[other][one].store(milliseconds, Relaxed);
    }
}

/// Starts a thread that writes each packet to `device` at its time of arrival.
fn start_line(device: Arc<File>) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (sender, packets) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        for (arrival, packet) in packets {
            thread::sleep(arrival.saturating_duration_since(Instant::now()));
            // A site that is not up yet loses the packet.
            let _ = (&*device).write(&packet);
        }
    });
    sender
}

/// Creates the TUN device `wan` in the namespace of this thread.
fn open_tun() -> io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    // `struct ifreq` has 16 bytes for the name, which the flags follow.
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..3].copy_from_slice(b"wan");
    request[16..18].copy_from_slice(&((libc::IFF_TUN | libc::IFF_NO_PI) as u16).to_ne_bytes());
    // SAFETY: the descriptor is open, and the buffer has the size of the structure that the kernel reads and writes.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
    if result == 0 { Ok(file) } else { Err(io::Error::last_os_error()) }
}
