//! A test server on TCP and UDP port 80. It returns its host name and the client's address,
//! followed by the response of the service, or the content of the file, that its argument names.

use std::{
    io::{self, Read, Write},
    net::{TcpListener, TcpStream, UdpSocket},
};

fn main() -> io::Result<()> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    let (listener, socket) = (TcpListener::bind("0.0.0.0:80")?, UdpSocket::bind("0.0.0.0:80")?);
    let name = &*name.leak().trim();
    std::thread::spawn(move || {
        while let Ok((_, from)) = socket.recv_from(&mut [0]) {
            drop(socket.send_to(format!("{name} {}", from.ip()).as_bytes(), from));
        }
    });
    loop {
        let (stream, _) = listener.accept()?;
        std::thread::spawn(move || respond(stream, name));
    }
}

fn respond(mut stream: TcpStream, name: &str) -> io::Result<()> {
    stream.read(&mut [0; 512])?;
    let content = match std::env::args().nth(1) {
        None => String::new(),
        Some(file) if file.starts_with('/') => std::fs::read_to_string(file)?,
        Some(service) => {
            let mut upstream = TcpStream::connect((service, 80))?;
            upstream.write_all(b"?")?;
            io::read_to_string(upstream)?
        }
    };
    let client = stream.peer_addr()?.ip();
    stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{name} {client} {content}").as_bytes())
}
