use std::{collections::BTreeMap, net::IpAddr};

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterSpec, FormerAuthority, NodeId, Version,
};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConnection,
    client::danger::ServerCertVerifier,
    pki_types::{PrivateKeyDer, ServerName},
    server::ClientHello,
};

use super::*;
use crate::{
    NodeCertificate, PublicKey,
    trust::{
        authority::{self, CERTIFICATE_LIFETIME, Subject},
        clock::unix_time,
    },
};

const NOW: Timestamp = Timestamp::from_millis(1_900_000_000_000);
const HOUR: Duration = Duration::from_secs(3_600);

/// A cluster and its network map.
struct Fixture {
    cluster: ClusterId,
    authority: CertificateAuthority,
    /// The CA certificate that clients trust.
    known: Vec<u8>,
    /// Cross-signed certificates from that CA to the current one.
    links: Vec<u8>,
    maps: watch::Sender<Arc<NetworkMap>>,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> anyhow::Result<Self> {
        let cluster = ClusterId::from_random(1);
        let authority = authority::create(cluster)?;
        Ok(Self {
            cluster,
            known: authority.certificate.clone(),
            authority,
            links: Vec::new(),
            maps: watch::Sender::new(Arc::default()),
            directory: tempfile::tempdir()?,
        })
    }

    fn clock(&self) -> anyhow::Result<Clock> {
        Ok(Clock::load(self.directory.path(), NOW)?)
    }

    /// Issues client credentials, and puts them in the map if `is_known`.
    fn issue_credentials(
        &self,
        number: u128,
        is_known: bool,
        expires_at: Timestamp,
    ) -> anyhow::Result<Credentials> {
        let mut credential = ClientCredential {
            id: CredentialId::from_random(number),
            version: Version(1),
            name: format!("computer-{number}"),
            created_at: NOW,
            expires_at,
            is_read_only: false,
            token: None,
            metrics_only: None,
            key: Digest::default(),
        };
        let authority = Authority::load(&self.authority)?;
        let credentials = authority.issue(self.cluster, &credential, NOW - HOUR)?;
        credential.key = credentials.key;
        if is_known {
            let client_credentials = BTreeMap::from([(credential.id, credential)]);
            self.maps.send_replace(Arc::new(NetworkMap {
                credentials: client_credentials,
                ..NetworkMap::default()
            }));
        }
        Ok(credentials)
    }

    fn certified(&self, addresses: &[IpAddr]) -> anyhow::Result<CertifiedKey> {
        let key = ServerKey::generate()?;
        let authority = Authority::load(&self.authority)?;
        let signed = authority.sign_server(&key.public_key(), "pi-1", addresses, [NOW; 2])?;
        Ok(key.certified(&(signed + &pem(&self.links)))?)
    }

    /// Runs a TLS handshake with the node at `name`.
    fn handshake(
        &self,
        name: &str,
        presented: Option<(&str, &str)>,
        version: &'static rustls::SupportedProtocolVersion,
    ) -> anyhow::Result<()> {
        let certificate = FixedCertificate(Arc::new(self.certified(&["10.0.0.1".parse()?])?));
        let maps = self.maps.subscribe();
        let config = server_config(self.clock()?, maps, Arc::new(certificate))?;
        let mut server = ServerConnection::new(Arc::new(config))?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(self.known.clone()))?;
        let provider = Arc::new(crate::crypto_provider());
        let config = ClientConfig::builder_with_details(provider, Arc::new(self.clock()?))
            .with_protocol_versions(&[version])?
            .with_root_certificates(roots);
        let config = match presented {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => config.with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes())?],
                PrivateKeyDer::from_pem_slice(key.as_bytes())?,
            )?,
        };
        let name = ServerName::try_from(name.to_owned())?;
        let mut client = ClientConnection::new(Arc::new(config), name)?;
        while client.is_handshaking() || server.is_handshaking() {
            let mut wire = Vec::new();
            client.write_tls(&mut wire)?;
            server.read_tls(&mut wire.as_slice())?;
            server.process_new_packets()?;
            wire.clear();
            server.write_tls(&mut wire)?;
            client.read_tls(&mut wire.as_slice())?;
            client.process_new_packets()?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct FixedCertificate(Arc<CertifiedKey>);

impl ResolvesServerCert for FixedCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }
}

#[test]
fn a_known_client_connects_under_every_server_name() -> anyhow::Result<()> {
    let fixture = Fixture::new()?;
    let laptop = fixture.issue_credentials(1, true, NOW + HOUR)?;
    let presented = Some((&*laptop.certificate, &*laptop.private_key));
    let names = ["pi-1", "pi-1.local", "bramble.local", "localhost", "127.0.0.1", "10.0.0.1"];
    for name in names {
        fixture.handshake(name, presented, &TLS13)?;
        fixture.handshake(name, presented, &TLS12)?;
    }
    assert!(fixture.handshake("10.0.0.2", presented, &TLS13).is_err(), "another node's address");
    Ok(())
}

#[test]
fn client_credentials_survive_ca_rotation() -> anyhow::Result<()> {
    let mut fixture = Fixture::new()?;
    let laptop = fixture.issue_credentials(1, true, NOW + HOUR)?;
    let mut cluster = Cluster {
        id: fixture.cluster,
        bootstrap_node: NodeId::default(),
        version: Version(1),
        created_at: NOW,
        updated_at: NOW,
        spec: ClusterSpec::default(),
        authority: fixture.authority.clone(),
        join_secrets: authority::generate_join_secrets()?,
        former_authorities: Vec::new(),
        unlock_key: None,
    };
    for _ in 0..2 {
        let next = authority::create_successor(&cluster)?;
        let certificate = std::mem::replace(&mut cluster.authority, next.authority).certificate;
        let (replaced_by, successor) = (next.digest, next.link);
        let former = FormerAuthority { certificate, replaced_by, successor, is_trusted: false };
        cluster.former_authorities.insert(0, former);
    }
    fixture.authority = cluster.authority.clone();
    let presented = Some((&*laptop.certificate, &*laptop.private_key));
    assert!(
        fixture.handshake("pi-1", presented, &TLS13).is_err(),
        "the client does not trust the new CA"
    );
    fixture.links = authority::links(&cluster);
    fixture.handshake("pi-1", presented, &TLS13)?;
    fixture.handshake("pi-1", presented, &TLS12)
}

#[test]
fn unauthorized_clients_fail_the_handshake() -> anyhow::Result<()> {
    let (fixture, other) = (Fixture::new()?, Fixture::new()?);
    let refused = |presented: Option<&Credentials>| {
        let presented =
            presented.map(|presented| (&*presented.certificate, &*presented.private_key));
        let errors = [&TLS13, &TLS12].map(|version| fixture.handshake("pi-1", presented, version));
        errors.map(|it| it.expect_err("the handshake fails").to_string()).join("; ")
    };
    let laptop = fixture.issue_credentials(1, true, NOW + HOUR)?;
    assert!(refused(None).contains("no certificates"), "{}", refused(None));
    let foreign = other.issue_credentials(1, true, NOW + HOUR)?;
    assert!(refused(Some(&foreign)).contains("Revoked"), "{}", refused(Some(&foreign)));
    let untrusted = fixture.issue_credentials(2, false, NOW + HOUR)?;
    assert!(refused(Some(&untrusted)).contains("Revoked"), "{}", refused(Some(&untrusted)));
    let same_id = fixture.issue_credentials(1, false, NOW + HOUR)?;
    assert!(refused(Some(&same_id)).contains("Revoked"), "another key");
    fixture.maps.send_replace(Arc::default());
    assert!(refused(Some(&laptop)).contains("Revoked"), "revoked credentials");
    let late = fixture.issue_credentials(3, true, NOW - Duration::from_secs(2))?;
    assert!(refused(Some(&late)).contains("Revoked"), "{}", refused(Some(&late)));
    Ok(())
}

#[test]
fn node_and_client_certificates_are_not_interchangeable() -> anyhow::Result<()> {
    let fixture = Fixture::new()?;
    let laptop = fixture.issue_credentials(1, true, NOW + HOUR)?;
    let subject = Subject {
        cluster: fixture.cluster,
        node: NodeId::from_random(2),
        public_key: PublicKey([3; 32]),
    };
    let node = Authority::load(&fixture.authority)?.sign(&subject, NOW, CERTIFICATE_LIFETIME)?;
    assert_eq!(CredentialCertificate::read(&node), None);
    let served = fixture.certified(&[])?.cert.remove(0);
    let laptop = CertificateDer::from_pem_slice(laptop.certificate.as_bytes())?;
    for certificate in [&laptop, &served] {
        let authority = &fixture.authority.certificate;
        let result = NodeCertificate::verify(certificate, authority);
        assert!(result.is_err(), "{result:?}");
    }
    assert_eq!(CredentialCertificate::read(&served), None);
    // A client certificate is not valid for a server either.
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from(fixture.authority.certificate.clone()))?;
    let provider = Arc::new(crate::crypto_provider());
    let verifier =
        rustls::client::WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
    let name = ServerName::try_from("computer-1")?;
    let result = verifier.build()?.verify_server_cert(&laptop, &[], &name, &[], unix_time(NOW));
    assert!(result.is_err());
    Ok(())
}

#[test]
fn invalid_host_names_are_omitted() -> anyhow::Result<()> {
    for name in ["", "pi_1", "a..b", "pi 1", "é"] {
        assert!(!is_domain(name), "{name}");
        let key = ServerKey::generate()?;
        let authority = Authority::load(&Fixture::new()?.authority)?;
        authority.sign_server(&key.public_key(), name, &[], [NOW; 2])?;
    }
    Ok(())
}
