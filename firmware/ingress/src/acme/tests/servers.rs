//! HTTP and DNS servers on loopback.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use domain::{
    base::{
        Message, MessageBuilder, Name, Ttl,
        iana::{Rcode, Rtype},
    },
    rdata::{A, Cname, Ns, Txt},
};
use http_body_util::BodyExt;
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, UdpSocket};

pub(super) fn reply(status: u16, body: impl ToString) -> Response<String> {
    Response::builder().status(status).body(body.to_string()).unwrap()
}

pub(super) fn with(
    mut response: Response<String>,
    name: &'static str,
    value: &str,
) -> Response<String> {
    response.headers_mut().insert(name, value.parse().unwrap());
    response
}

/// Returns the server's URL.
pub(super) async fn http(
    handle: impl Fn(Request<Bytes>) -> Response<String> + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, handle) = (format!("http://{}", listener.local_addr().unwrap()), Arc::new(handle));
    bramble_threads::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handle = Arc::clone(&handle);
            let service = service_fn(move |request: Request<Incoming>| {
                let handle = Arc::clone(&handle);
                async move {
                    let (parts, body) = request.into_parts();
                    let body = body.collect().await.unwrap().to_bytes();
                    Ok::<_, !>(handle(Request::from_parts(parts, body)))
                }
            });
            bramble_threads::spawn(
                http1::Builder::new().serve_connection(TokioIo::new(stream), service),
            );
        }
    });
    url
}

/// `records` receives questions such as `TXT example.test`.
pub(super) async fn dns(records: impl Fn(&str) -> Option<String> + Send + 'static) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    bramble_threads::spawn(async move {
        let mut bytes = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut bytes).await {
            let answer = answer(bytes[..length].to_vec(), &records);
            socket.send_to(&answer, client).await.unwrap();
        }
    });
    address
}

fn answer(query: Vec<u8>, records: &dyn Fn(&str) -> Option<String>) -> Vec<u8> {
    let query = Message::from_octets(query).unwrap();
    let question = query.sole_question().unwrap();
    let (name, kind, ttl) = (question.qname(), question.qtype(), Ttl::ZERO);
    let mut answer = MessageBuilder::new_vec().start_answer(&query, Rcode::NOERROR).unwrap();
    if let Some(value) = records(&format!("{kind} {name}")) {
        let target = || value.parse::<Name<Vec<u8>>>().unwrap();
        let text = Txt::<Vec<u8>>::build_from_slice(value.as_bytes()).unwrap();
        match kind {
            Rtype::CNAME => answer.push((name, ttl, Cname::new(target()))),
            Rtype::NS => answer.push((name, ttl, Ns::new(target()))),
            Rtype::A => answer.push((name, ttl, A::new(value.parse().unwrap()))),
            _ => answer.push((name, ttl, text)),
        }
        .unwrap();
    }
    answer.finish()
}
