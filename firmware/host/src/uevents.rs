//! Kernel uevents for added and removed devices.

use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
    thread::sleep,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::socket::{
        AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv,
        recvfrom, socket,
    },
};

/// The kernel's netlink multicast group; group 2 is udev's.
const KERNEL_GROUP: u32 = 1;
/// A typical uevent has one or two kilobytes.
const MESSAGE_MAX: usize = 16 * 1024;

/// A uevent subscription.
#[derive(Debug)]
pub struct Uevents {
    socket: OwnedFd,
    message: Vec<u8>,
}

/// The result of one read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received<'a> {
    /// A uevent: `add@/devices/…`, then `KEY=value` pairs, each NUL-terminated.
    Device(&'a [u8]),
    /// The socket buffer overflowed, and events were lost.
    Overflow,
    /// No kernel message. Other processes can also send to the socket.
    Nothing,
}

impl Uevents {
    /// Subscribes to uevents.
    pub fn listen() -> io::Result<Self> {
        let socket = socket(
            AddressFamily::Netlink,
            SockType::Datagram,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::NetlinkKObjectUEvent,
        )?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, KERNEL_GROUP))?;
        Ok(Self { socket, message: vec![0; MESSAGE_MAX] })
    }

    /// Waits until a device node is added or removed, and then for `debounce`, because one device
    /// produces several uevents.
    pub fn wait_for_change(&mut self, debounce: Duration) -> io::Result<()> {
        let is_change = |message: &[u8]| {
            message.split(|byte| *byte == 0).any(|field| field.starts_with(b"DEVNAME="))
        };
        while !match self.next()? {
            Received::Device(message) => is_change(message),
            Received::Overflow => true,
            Received::Nothing => false,
        } {}
        sleep(debounce);
        while recv(self.socket.as_raw_fd(), &mut self.message, MsgFlags::MSG_DONTWAIT).is_ok() {}
        Ok(())
    }

    /// Waits for the next uevent.
    pub(crate) fn next(&mut self) -> io::Result<Received<'_>> {
        match recvfrom::<NetlinkAddr>(self.socket.as_raw_fd(), &mut self.message) {
            Ok((length, Some(sender))) if sender.pid() == 0 => {
                Ok(Received::Device(self.message.get(..length).unwrap_or_default()))
            }
            Ok(_) | Err(Errno::EINTR) => Ok(Received::Nothing),
            Err(Errno::ENOBUFS) => Ok(Received::Overflow),
            Err(error) => Err(error.into()),
        }
    }
}
