use super::{Access, Credentials, Registries, RegistryOptions};

fn registries() -> Registries {
    Registries::new(RegistryOptions {
        insecure: vec!["nas.home:5000".to_owned(), "old.home".to_owned()],
        mirrors: vec!["https://mirror.home/".to_owned(), "http://10.0.0.1:5000".to_owned()],
        ..RegistryOptions::default()
    })
}

#[test]
fn only_insecure_and_loopback_registries_may_skip_tls() {
    let registries = registries();
    for (host, expected) in [
        ("localhost", true),
        ("localhost:5000", true),
        ("127.1.2.3:5000", true),
        ("[::1]:5000", true),
        ("nas.home:5000", true),
        ("nas.home", false),
        ("nas.home:443", false),
        ("old.home:8080", true),
        ("ghcr.io", false),
        ("localhost.example.org", false),
    ] {
        assert_eq!(registries.allows_http(host), expected, "{host}");
    }
}

#[test]
fn docker_hub_mirrors_come_first_and_get_no_credentials() {
    let registries = registries();
    let user = Credentials { username: "me".to_owned(), ..Credentials::default() };
    let sessions = registries.sessions(&"nginx".parse().unwrap(), Some(user.clone()));
    let displayed: Vec<_> = sessions.iter().map(|session| format!("{session:?}")).collect();
    let names: Vec<_> = sessions.iter().map(|session| session.registry()).collect();
    assert_eq!(names, ["mirror.home", "10.0.0.1:5000", "docker.io"]);
    assert!(displayed[..2].iter().all(|session| session.contains("credentials: None")));
    assert!(
        displayed[2].contains("registry-1.docker.io") && displayed[2].contains("Credentials(..)")
    );
    let others = registries.sessions(&"ghcr.io/a/b".parse().unwrap(), Some(user));
    assert_eq!(others.len(), 1);
}

#[test]
fn docker_hub_is_known_by_all_its_names() {
    let registries = registries();
    for name in ["", "docker.io", "https://index.docker.io/v1/", "registry-1.docker.io"] {
        let session = registries.login(name, Credentials::default());
        assert_eq!(session.registry(), "docker.io", "{name}");
    }
    let session = registries.login("http://localhost:5000/", Credentials::default());
    assert_eq!(session.registry(), "localhost:5000");
    let name = "me/app".parse().unwrap();
    let session = registries.session(&name, None, Access::Push);
    assert!(format!("{session:?}").contains("repository:me/app:pull,push"));
}
