//! Properties of a network interface in the namespace of the calling thread. None of them needs privileges.

#![allow(unsafe_code, reason = "ioctls of netdevice(7) and ethtool")]

use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::ptr::null_mut;

use socket2::{Domain, Protocol, Socket, Type};

use super::XdpError;

/// Minimum MTU: that of IPv6, for which the maximum size of an answer is chosen. XDP cannot send fragments.
const MIN_MTU: u32 = 1280;

const ETHTOOL_GDRVINFO: u32 = 0x03;
const ETHTOOL_GCHANNELS: u32 = 0x3c;

/// Properties of an interface that an XDP program and its sockets depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub index: u32,
    pub mac: [u8; 6],
    pub mtu: u32,
    /// Number of receive queues.
    pub queues: u32,
}

/// XDP features of a driver.
#[derive(Debug, Clone, Copy)]
pub struct DriverFeatures {
    /// The driver runs XDP programs and can redirect their frames.
    pub driver_mode: bool,
    pub zero_copy: bool,
}

impl Interface {
    /// Returns the interface with this name, or the reason why it cannot have XDP.
    pub fn find(name: &str) -> Result<Interface, XdpError> {
        // SAFETY: the command uses no further data, and sets this field of the union.
        let index = unsafe { ioctl(name, libc::SIOCGIFINDEX, null_mut()).map_err(unreadable)?.ifru_ifindex } as u32;
        // SAFETY: as above.
        let address = unsafe { ioctl(name, libc::SIOCGIFHWADDR, null_mut()).map_err(unreadable)?.ifru_hwaddr };
        // SAFETY: as above.
        let mtu = unsafe { ioctl(name, libc::SIOCGIFMTU, null_mut()).map_err(unreadable)?.ifru_mtu } as u32;

        if address.sa_family != libc::ARPHRD_ETHER {
            return Err(XdpError::NotEthernet);
        }
        if mtu < MIN_MTU {
            return Err(XdpError::SmallMtu(mtu));
        }
        let queues = match ethtool(name, ETHTOOL_GCHANNELS) {
            // In `struct ethtool_channels`, these are the numbers of receive-only and of combined channels.
            Ok(channels) => (channels[5] + channels[8]).max(1),
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => 1,
            Err(error) => return Err(unreadable(error)),
        };
        Ok(Interface { index, mac: std::array::from_fn(|n| address.sa_data[n] as u8), mtu, queues })
    }

    /// Returns the features of the driver. Linux reports them since 6.3, through the netlink family `netdev`.
    pub fn driver_features(&self) -> Option<DriverFeatures> {
        const NETDEV_CMD_DEV_GET: u8 = 1;
        const NETDEV_A_DEV_IFINDEX: u16 = 1;
        const NETDEV_A_DEV_XDP_FEATURES: u16 = 3;
        const BASIC_AND_REDIRECT: u64 = 1 | 2;
        const ZERO_COPY: u64 = 8;

        // The kernel assigns the number of the family at run time.
        let control = libc::GENL_ID_CTRL as u16;
        let get = libc::CTRL_CMD_GETFAMILY as u8;
        let name = (libc::CTRL_ATTR_FAMILY_NAME as u16, &b"netdev\0\0"[..]);
        let family = u16::from_ne_bytes(netlink(control, get, name, libc::CTRL_ATTR_FAMILY_ID as u16)?);

        let index = (NETDEV_A_DEV_IFINDEX, &self.index.to_ne_bytes()[..]);
        let bits = u64::from_ne_bytes(netlink(family, NETDEV_CMD_DEV_GET, index, NETDEV_A_DEV_XDP_FEATURES)?);
        Some(DriverFeatures {
            driver_mode: bits & BASIC_AND_REDIRECT == BASIC_AND_REDIRECT,
            zero_copy: bits & ZERO_COPY != 0,
        })
    }
}

/// Converts the error of an ioctl that reads a property of an interface.
fn unreadable(error: io::Error) -> XdpError {
    match error.raw_os_error() {
        Some(libc::ENODEV) => XdpError::NoInterface,
        _ => XdpError::System("read the properties of the interface", error),
    }
}

/// Returns the name of an interface's driver.
pub fn driver_name(interface: &str) -> Option<String> {
    // In `struct ethtool_drvinfo`, 32 octets of text follow the command.
    let info = ethtool(interface, ETHTOOL_GDRVINFO).ok()?;
    let octets = info[1..9].iter().flat_map(|word| word.to_ne_bytes());
    Some(octets.take_while(|octet| *octet != 0).map(char::from).collect())
}

/// Runs the ethtool command `ETHTOOL_GDRVINFO` or `ETHTOOL_GCHANNELS` for an interface, and returns the filled structure.
fn ethtool(name: &str, command: u32) -> io::Result<[u32; 64]> {
    let mut data = [0; 64];
    data[0] = command;
    // SAFETY: the structures of both commands have less than 256 octets.
    unsafe { ioctl(name, libc::SIOCETHTOOL, data.as_mut_ptr()) }?;
    Ok(data)
}

/// Calls ioctl(2) with `command` and the argument `data` on the network interface `name`.
///
/// # Safety
///
/// `data` must be valid for the command.
unsafe fn ioctl(name: &str, command: libc::c_ulong, data: *mut u32) -> io::Result<libc::__c_anonymous_ifr_ifru> {
    let socket = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
    // SAFETY: zeros are valid for all fields.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (target, octet) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *target = octet as _;
    }
    request.ifr_ifru.ifru_data = data.cast();
    // SAFETY: the kernel writes only to `request` and `data`.
    match unsafe { libc::ioctl(socket.as_raw_fd(), command as _, &raw mut request) } {
        0.. => Ok(request.ifr_ifru),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sends a generic netlink request with one attribute, whose length is a multiple of 4. Returns the attribute `wanted`
/// of the response.
fn netlink<const N: usize>(family: u16, command: u8, (kind, value): (u16, &[u8]), wanted: u16) -> Option<[u8; N]> {
    /// Length of `struct nlmsghdr` and `struct genlmsghdr`.
    const HEADERS: usize = 20;
    let protocol = Protocol::from(libc::NETLINK_GENERIC);
    let mut socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW.nonblocking(), Some(protocol)).ok()?;

    let attribute = [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    let length = ((HEADERS + attribute.len()) as u32).to_ne_bytes();
    let flags = (libc::NLM_F_REQUEST as u16).to_ne_bytes();
    // `nlmsghdr` ends with a sequence number and a port ID, both 0. `genlmsghdr` has the command and version 1.
    let request = [&length[..], &family.to_ne_bytes(), &flags, &[0; 8], &[command, 1, 0, 0], &attribute];
    // The kernel queues the response before the call returns.
    socket.write_all(&request.concat()).ok()?;

    let mut response = [0; 4096];
    let length = socket.read(&mut response).ok()?;
    let mut rest = response.get(HEADERS..length)?;
    // The message type of a response is the family, unless it reports an error.
    if response[4..6] != family.to_ne_bytes() {
        return None;
    }
    loop {
        // Each attribute starts with its length and its type, and is padded to a multiple of 4 octets.
        let header: &[u8; 4] = rest.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = rest.get(4..length)?;
        if u16::from_ne_bytes([header[2], header[3]]) == wanted {
            return value.try_into().ok();
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}
