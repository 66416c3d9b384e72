//! Packets that carry file descriptors over a `SOCK_SEQPACKET` socket.

use std::{
    io::{IoSlice, IoSliceMut},
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
};

use nix::{
    cmsg_space,
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg},
};

use crate::protocol::MESSAGE_FILES;

/// Sends `parts` as one packet with `files`. `MSG_NOSIGNAL` is added to `flags`.
pub(crate) fn send(
    socket: &OwnedFd,
    parts: &[IoSlice<'_>],
    files: &[OwnedFd],
    flags: MsgFlags,
) -> nix::Result<()> {
    let files: Vec<RawFd> = files.iter().map(AsRawFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&files)];
    let control = if files.is_empty() { &[][..] } else { &rights[..] };
    sendmsg::<()>(socket.as_raw_fd(), parts, control, flags | MsgFlags::MSG_NOSIGNAL, None)
        .map(drop)
}

/// Receives one packet with its files, without waiting. A length of zero means end of file.
pub(crate) fn receive(socket: &OwnedFd, packet: &mut [u8]) -> nix::Result<(usize, Vec<OwnedFd>)> {
    let mut space = cmsg_space!([i32; MESSAGE_FILES]);
    let mut slices = [IoSliceMut::new(packet)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut slices, Some(&mut space), flags)?;
    let mut files = Vec::new();
    for control in message.cmsgs().into_iter().flatten() {
        if let ControlMessageOwned::ScmRights(raw) = control {
            // SAFETY: the kernel has just opened them for this process, so they have no other
            // owner.
            files.extend(raw.into_iter().map(|file| unsafe { OwnedFd::from_raw_fd(file) }));
        }
    }
    Ok((message.bytes, files))
}

/// Receives the one file that a packet carries.
pub(crate) fn receive_file(socket: &OwnedFd) -> Option<OwnedFd> {
    receive(socket, &mut [0; 64]).ok()?.1.pop()
}
