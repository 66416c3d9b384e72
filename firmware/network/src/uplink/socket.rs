//! A port's DHCP and ARP sockets.

use std::{
    io,
    mem::size_of,
    net::{Ipv4Addr, SocketAddrV4},
};

use nix::libc;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use tokio::{io::unix::AsyncFd, net::UdpSocket};

use crate::dhcp::message::{CLIENT_PORT, HardwareAddress, SERVER_PORT, SIZE_MAX};

/// Maximum size of an ARP packet on Ethernet, including padding.
const ARP_SIZE_MAX: usize = 128;
const ETHERTYPE_ARP: u16 = 0x0806;
const BROADCAST_MAC: HardwareAddress = [255; 6];

/// A DHCP client socket on one interface, which need not have an address.
#[derive(Debug)]
pub(super) struct DhcpSocket(UdpSocket);

impl DhcpSocket {
    /// Binds the client port on `interface` only.
    pub(super) fn open(interface: &str) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
        // Each interface has a socket of its own on the same port.
        socket.set_reuse_address(true)?;
        socket.set_broadcast(true)?;
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, CLIENT_PORT).into())?;
        UdpSocket::from_std(socket.into()).map(Self)
    }

    /// Sends to one server, or broadcasts.
    pub(super) async fn send(&self, to: Option<Ipv4Addr>, bytes: &[u8]) -> io::Result<()> {
        let to = SocketAddrV4::new(to.unwrap_or(Ipv4Addr::BROADCAST), SERVER_PORT);
        self.0.send_to(bytes, to).await.map(|_| ())
    }

    /// The next datagram.
    pub(super) async fn receive(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::from(SIZE_MAX)];
        let length = self.0.recv(&mut bytes).await?;
        bytes.truncate(length);
        Ok(bytes)
    }
}

/// An ARP packet socket on one interface.
#[derive(Debug)]
pub(crate) struct ArpSocket {
    socket: AsyncFd<Socket>,
    index: u32,
}

impl ArpSocket {
    /// Opens a socket that receives all ARP packets on the interface.
    pub(crate) fn open(index: u32) -> io::Result<Self> {
        // Without a protocol, the socket receives nothing until it is bound to the interface.
        let socket = Socket::new(Domain::PACKET, Type::DGRAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address(index, BROADCAST_MAC)?)?;
        Ok(Self { socket: register(socket)?, index })
    }

    /// Sends to one device, or broadcasts.
    pub(crate) fn send_to(&self, to: Option<HardwareAddress>, bytes: &[u8]) -> io::Result<()> {
        let to = address(self.index, to.unwrap_or(BROADCAST_MAC))?;
        self.socket.get_ref().send_to(bytes, &to).map(|_| ())
    }

    /// The next message.
    pub(crate) async fn receive(&self) -> io::Result<Vec<u8>> {
        loop {
            let mut guard = self.socket.readable().await?;
            let mut bytes = [0; ARP_SIZE_MAX];
            let read = |socket: &AsyncFd<Socket>| {
                nix::unistd::read(socket.get_ref(), &mut bytes).map_err(io::Error::from)
            };
            if let Ok(length) = guard.try_io(read) {
                return length.map(|length| bytes[..length].to_vec());
            }
        }
    }
}

/// Registers the socket with the runtime.
#[expect(unsafe_code, reason = "the safe way is deprecated")]
fn register(socket: Socket) -> io::Result<AsyncFd<Socket>> {
    // SAFETY: a Socket owns its descriptor and returns the same one until it is dropped. The
    // AsyncFd takes ownership and drops it only after deregistering it.
    unsafe { AsyncFd::register(socket) }.map_err(io::Error::from)
}

/// The link-layer socket address for ARP.
#[expect(unsafe_code, reason = "no dependency can construct a packet socket address")]
fn address(index: u32, hardware: HardwareAddress) -> io::Result<SockAddr> {
    let [a, b, c, d, e, f] = hardware;
    let family = u16::try_from(libc::AF_PACKET).map_err(io::Error::other)?;
    let address = libc::sockaddr_ll {
        sll_family: family,
        sll_protocol: ETHERTYPE_ARP.to_be(),
        sll_ifindex: i32::try_from(index).map_err(io::Error::other)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [a, b, c, d, e, f, 0, 0],
    };
    let length = u32::try_from(size_of::<libc::sockaddr_ll>()).map_err(io::Error::other)?;
    // SAFETY: the storage is large enough and aligned for any address type. It is initialized with
    // a complete sockaddr_ll, with the matching family and length.
    let ((), address) = unsafe {
        SockAddr::try_init(|storage, filled| {
            storage.cast::<libc::sockaddr_ll>().write(address);
            *filled = length;
            Ok(())
        })
    }?;
    Ok(address)
}
