//! Tests against man-in-the-middle attacks, replays and forgeries.

use std::{net::SocketAddr, sync::Arc};

use bramble_cluster::{NodeDescription, Peer};
use bramble_peering::{JoinError, JoinRefusal, JoinTokens, Protocol};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair},
};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error as TlsError, ServerConfig, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
    version::TLS13,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use crate::{
    mirror::{Credential, JoinRequest, JoinResponse, Refusal, frame},
    test_nodes::{KEY, Manager, TestNode, with_state, with_timeout},
};

/// Accepts any certificate.
#[derive(Debug)]
struct AcceptAnyCertificate;

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        bramble_peering::crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}

async fn connect_tls(
    address: SocketAddr,
    protocol: Protocol,
) -> anyhow::Result<client::TlsStream<TcpStream>> {
    let mut config =
        ClientConfig::builder_with_provider(Arc::new(bramble_peering::crypto_provider()))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate))
            .with_no_client_auth();
    config.alpn_protocols = vec![protocol.name().as_bytes().to_vec()];
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::try_from("anybody.internal")?;
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}

/// A host that poses as a member with a self-signed certificate.
struct Impostor {
    listener: TcpListener,
    acceptor: TlsAcceptor,
}

impl Impostor {
    async fn new() -> anyhow::Result<Self> {
        let created = rcgen::generate_simple_self_signed(["anybody.internal".to_owned()])?;
        let key = PrivatePkcs8KeyDer::from(created.signing_key.serialize_der());
        let mut config =
            ServerConfig::builder_with_provider(Arc::new(bramble_peering::crypto_provider()))
                .with_protocol_versions(&[&TLS13])?
                .with_no_client_auth()
                .with_single_cert(vec![created.cert.der().clone()], key.into())?;
        config.alpn_protocols = vec![Protocol::Join.name().as_bytes().to_vec()];
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        Ok(Self { listener, acceptor: TlsAcceptor::from(Arc::new(config)) })
    }

    fn poses_as(&self, peer: &Peer) -> anyhow::Result<Peer> {
        Ok(Peer { id: peer.id, addresses: vec![self.listener.local_addr()?] })
    }

    async fn accept(&self) -> anyhow::Result<server::TlsStream<TcpStream>> {
        Ok(self.acceptor.accept(self.listener.accept().await?.0).await?)
    }
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<Vec<u8>> {
    let length = usize::try_from(stream.read_u32().await?)?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> anyhow::Result<JoinResponse> {
    Ok(postcard::from_bytes(&read_frame(stream).await?)?)
}

fn is_not_proven(joined: &Result<(), JoinError>) -> bool {
    let refused = matches!(joined, Err(JoinError::Refused { refusal: JoinRefusal::NotProven, .. }));
    refused || matches!(joined, Err(JoinError::NotProven { .. }))
}

#[tokio::test]
async fn a_relayed_join_fails() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let impostor = Impostor::new().await?;
    let (fake_peer, address) =
        (impostor.poses_as(&manager.peer())?, manager.peering().listen_address());
    let (capture, mut captured) = mpsc::channel(8);
    let proxy = tokio::spawn(async move {
        let mut joiner = impostor.accept().await?;
        let mut member = connect_tls(address, Protocol::Join).await?;
        let request = read_frame(&mut joiner).await?;
        capture.send(request.clone()).await?;
        member.write_u32(u32::try_from(request.len())?).await?;
        member.write_all(&request).await?;
        member.flush().await?;
        let response = read_frame(&mut member).await?;
        capture.send(response.clone()).await?;
        joiner.write_u32(u32::try_from(response.len())?).await?;
        joiner.write_all(&response).await?;
        joiner.shutdown().await?;
        anyhow::Ok(())
    });
    let node = TestNode::new(Some(KEY)).await?;
    let joined = node.peering.join(&fake_peer).await;
    assert!(is_not_proven(&joined), "{joined:?}");
    with_timeout("the proxy", proxy).await??;
    assert!(!node.is_member());
    assert!(manager.requests().is_empty(), "the request reached the manager");

    // The captured traffic contains neither the key nor a reusable proof.
    let request = captured.recv().await.unwrap();
    let response = captured.recv().await.unwrap();
    for bytes in [&request, &response] {
        assert!(!bytes.windows(32).any(|window| window == [1; 32]), "the key was sent");
    }
    let response = postcard::from_bytes::<JoinResponse>(&response)?;
    assert!(matches!(response, JoinResponse::Refused(Refusal::NotProven)), "{response:?}");
    Ok(())
}

#[tokio::test]
async fn a_replayed_proof_is_rejected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let secrets = with_state(&manager.state, |state| JoinTokens::of(&state.cluster));
    // A node with a cluster key sends its proof to an impostor. A node with a token does not,
    // because it verifies the CA first.
    let impostor = Impostor::new().await?;
    let fake_peer = impostor.poses_as(&manager.peer())?;
    let victim = TestNode::new(Some(KEY)).await?;
    let addresses = fake_peer.addresses.clone();
    let join = tokio::spawn(async move { victim.peering.join(&fake_peer).await });
    let mut intercepted = impostor.accept().await?;
    let request = postcard::from_bytes::<JoinRequest>(&read_frame(&mut intercepted).await?)?;
    drop(intercepted);
    assert!(join.await?.is_err());
    let token_node = TestNode::new(None).await?;
    let addresses_of_impostor = addresses.clone();
    let pending = tokio::spawn(async move { impostor.accept().await });
    let joined = token_node.peering.join_with_token(&secrets.worker, &addresses_of_impostor).await;
    assert!(matches!(joined, Err(JoinError::Unreachable(_))), "{joined:?}");
    assert!(pending.await?.is_err(), "the TLS handshake succeeded with an impostor");

    // The captured proof is invalid on the impostor's own connection to the manager.
    let mut connection = connect_tls(manager.peering().listen_address(), Protocol::Join).await?;
    connection.write_all(&frame(&request)).await?;
    let response = with_timeout("the response", read_response(&mut connection)).await?;
    assert!(matches!(response, JoinResponse::Refused(Refusal::NotProven)), "{response:?}");
    // Claiming a token or a certificate fails too.
    let JoinRequest::V1 {
        credential: Credential::Key(proof),
        node,
        description,
        public_key,
        possession,
    } = request
    else {
        panic!("expected a proof of the cluster key");
    };
    for credential in [Credential::Token(proof), Credential::Certificate] {
        let mut connection =
            connect_tls(manager.peering().listen_address(), Protocol::Join).await?;
        let (description, possession) = (description.clone(), possession.clone());
        let request = JoinRequest::V1 { credential, node, description, public_key, possession };
        connection.write_all(&frame(&request)).await?;
        let response = with_timeout("the response", read_response(&mut connection)).await?;
        assert!(matches!(response, JoinResponse::Refused(Refusal::NotProven)), "{response:?}");
    }
    assert!(manager.requests().is_empty());
    Ok(())
}

#[tokio::test]
async fn an_admission_without_proof_of_the_key_is_rejected() -> anyhow::Result<()> {
    let impostor = Impostor::new().await?;
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let cluster = with_state(&manager.state, |state| state.cluster.clone());
    let member = TestNode::new(Some(KEY)).await?;
    // The impostor offers a certificate from the real CA and reflects the proof.
    let authority = bramble_peering::authority::Authority::load(&cluster.authority)?;
    let peer = impostor.poses_as(&manager.peer())?;
    let at = manager.peering().clock().now();
    let server = tokio::spawn(async move {
        for reflects_proof in [false, true] {
            let mut joiner = impostor.accept().await?;
            let JoinRequest::V1 { credential, node, public_key, .. } =
                postcard::from_bytes(&read_frame(&mut joiner).await?)?;
            let Credential::Key(proof) = credential else {
                panic!("expected a proof of the cluster key")
            };
            let subject = bramble_peering::authority::Subject {
                cluster: cluster.id,
                node,
                public_key: bramble_peering::PublicKey(public_key),
            };
            let response = JoinResponse::Admitted {
                proof: reflects_proof.then_some(proof),
                cluster: cluster.id,
                bootstrapped_at: at,
                certificate: authority.sign(&subject, at, std::time::Duration::from_secs(60))?,
                authority: cluster.authority.certificate.clone(),
                managers: Vec::new(),
                at,
            };
            joiner.write_all(&frame(&response)).await?;
            joiner.shutdown().await?;
        }
        let mut joiner = impostor.accept().await?;
        read_frame(&mut joiner).await?;
        joiner
            .write_all(&frame(&JoinResponse::Elsewhere { proof: None, managers: Vec::new() }))
            .await?;
        joiner.shutdown().await?;
        anyhow::Ok(())
    });
    for _ in 0..2 {
        let joined = member.peering.join(&peer).await;
        assert!(joined.is_err(), "{joined:?}");
        assert!(!member.is_member());
    }
    let joined = member.peering.join(&peer).await;
    assert!(matches!(joined, Err(JoinError::NotProven { .. })), "{joined:?}");
    with_timeout("the impostor", server).await??;
    Ok(())
}

#[tokio::test]
async fn a_peer_without_a_certificate_cannot_use_member_protocols() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let _incoming: Vec<_> =
        Protocol::ALL.iter().filter_map(|protocol| manager.peering().incoming(*protocol)).collect();
    for protocol in [Protocol::Raft, Protocol::Session, Protocol::Blob, Protocol::Api] {
        // In TLS 1.3, the client sees the rejection only after the handshake.
        let refused = match connect_tls(manager.peering().listen_address(), protocol).await {
            Ok(mut stream) => {
                let _ = stream.write_all(&frame(&0u8)).await;
                with_timeout("the stream to close", stream.read_to_end(&mut Vec::new()))
                    .await
                    .is_err()
            }
            Err(_) => true,
        };
        assert!(refused, "{protocol:?}");
    }
    Ok(())
}

#[tokio::test]
async fn malformed_join_requests_are_dropped() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    for malformed in [
        vec![0xff; 64],
        vec![0, 0, 0, 4, 9, 9, 9, 9],
        vec![0, 0, 0, 0],
        [vec![0, 1, 0, 1], vec![0; 70_000]].concat(),
        vec![0, 0, 0],
    ] {
        let mut connection =
            connect_tls(manager.peering().listen_address(), Protocol::Join).await?;
        let _ = connection.write_all(&malformed).await;
        let _ = connection.flush().await;
        let mut response = Vec::new();
        let _ = with_timeout("the stream to close", connection.read_to_end(&mut response)).await;
        assert_eq!(response, [], "{malformed:?}");
    }
    manager.join_new_node(KEY).await?;
    Ok(())
}

#[tokio::test]
async fn the_cluster_key_cannot_certify_another_nodes_public_key() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let member = manager.join_new_node(KEY).await?;
    let presented =
        member.peering.membership().borrow().member().cloned().expect("the node is a member");
    let presented =
        bramble_peering::NodeCertificate::verify(&presented.certificate, &presented.authority)?;
    let own_key = Ed25519KeyPair::from_pkcs8(
        Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
            .expect("generate random bytes")
            .as_ref(),
    )
    .unwrap();
    for (public_key, is_own) in [(presented.public_key.0, false), (own_public_key(&own_key), true)]
    {
        let mut connection =
            connect_tls(manager.peering().listen_address(), Protocol::Join).await?;
        let mut binding = [0; 32];
        let label = b"EXPORTER-bramble-join-1";
        connection.get_ref().1.export_keying_material(&mut binding, label, None)?;
        let statement = [b"bramble join 1 joiner".as_slice(), &binding].concat();
        let proof = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &[1; 32]), &statement);
        let possession = [b"bramble join 1 possession".as_slice(), &binding].concat();
        let request = JoinRequest::V1 {
            credential: Credential::Key(proof.as_ref().try_into()?),
            // Uses a member's ID. Only the manager can detect the key mismatch.
            node: member.id(),
            description: NodeDescription::default(),
            public_key,
            possession: own_key.sign(&possession).as_ref().to_vec(),
        };
        connection.write_all(&frame(&request)).await?;
        let response = with_timeout("the response", read_response(&mut connection)).await?;
        let expected = if is_own { Refusal::SameIdentity } else { Refusal::NotProven };
        assert!(
            matches!(&response, JoinResponse::Refused(refusal) if *refusal == expected),
            "{response:?}"
        );
    }
    Ok(())
}

fn own_public_key(pair: &Ed25519KeyPair) -> [u8; 32] {
    pair.public_key().as_ref().try_into().expect("32 bytes")
}
