//! The real stores' entries with real programs: qBittorrent, MiniDLNA in place of Jellyfin, and Samba.

use std::{env, fs};

use crate::{
    app_store::AppStore,
    ingress::fixture::Home,
    lab::all_output,
    programs::{build_image, unpacked},
    project::Project,
};

const APPLICATIONS: [&str; 2] = ["qbittorrent", "jellyfin"];
/// Writes a song to the web server, and a torrent that names the server as its only source.
const PUBLISH_SONG: &str = r#"
import hashlib, random, sys, wave
root, url = sys.argv[1:]
with wave.open(f"{root}/song.wav", "wb") as song:
    song.setparams((1, 2, 22050, 0, "NONE", ""))
    song.writeframes(random.randbytes(200_000))
data = open(f"{root}/song.wav", "rb").read()
pieces = b"".join(hashlib.sha1(data[at:at + 32768]).digest() for at in range(0, len(data), 32768))
info = b"d6:lengthi%de4:name8:song.wav12:piece lengthi32768e6:pieces%d:%se" % (len(data), len(pieces), pieces)
seed = f"{url}/song.wav".encode()
open(f"{root}/song.torrent", "wb").write(b"d4:info%s8:url-list%d:%se" % (info, len(seed), seed))
"#;
const QBITTORRENT: &str = r#"USER 1000
CMD mkdir -p /config/qBittorrent/config && cd /config/qBittorrent/config && \
    ([ -e qBittorrent.conf ] || printf '[LegalNotice]\nAccepted=true\n[BitTorrent]\nSession\\DHTEnabled=false\nSession\\LSDEnabled=false\n[Network]\nPortForwardingEnabled=false\n[Preferences]\nConnection\\ResolvePeerCountries=false\nWebUI\\LocalHostAuth=false\n' >qBittorrent.conf) && \
    exec qbittorrent-nox --profile=/config"#;
const MINIDLNA: &str = r#"USER 1000
CMD printf 'media_dir=/Media\ndb_dir=/config\nlog_dir=/config\nport=8096\n' >/config/minidlna.conf && \
    exec minidlnad -S -f /config/minidlna.conf -P /tmp/pid -R"#;
/// Asks for the DNS-SD instances of SMB, and prints the responses.
const BROWSE: &str = r#"
import socket
query = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
query.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
query.bind(("", 5353))
own = socket.inet_aton("10.67.0.200")
query.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, own)
query.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("224.0.0.251") + own)
query.sendto(b"\0\0\0\0\0\1\0\0\0\0\0\0\4_smb\4_tcp\5local\0\0\14\0\1", ("224.0.0.251", 5353))
query.settimeout(1.5)
while True:
    print(query.recvfrom(9000), flush=True)
"#;

/// Publishes an entry of the CasaOS store with only its image replaced.
fn publish_real_entry(store: &AppStore, name: &str) {
    let stores = env::var_os("BRAMBLE_HOUSEHOLD_PROGRAMS_STORES").expect("tests/run sets it");
    let path = format!("apps/org.icewhale.{name}/docker-compose.amd64.yml");
    let mut found =
        env::split_paths(&stores).filter_map(|root| fs::read_to_string(root.join(&path)).ok());
    let entry = found.next().expect("a store has the entry");
    let lines = entry.lines().map(|line| match line.starts_with("    image: ") {
        true => format!("    image: {name}\n"),
        false => format!("{line}\n"),
    });
    store.publish(name, &String::from_iter(lines));
}

fn build_images(project: &Project) {
    let packages = unpacked();
    let qbittorrent = format!("{packages}/qbittorrent-nox/usr/bin/qbittorrent-nox");
    build_image(project, "qbittorrent", &qbittorrent, "", QBITTORRENT);
    build_image(
        project,
        "jellyfin",
        &format!("{packages}/minidlna/usr/sbin/minidlnad"),
        "",
        MINIDLNA,
    );
    let libraries = "/usr/lib/*/samba /usr/libexec/samba /usr/lib/*/gconv/IBM850.so /usr/lib/*/gconv/gconv-modules*";
    let rest = "RUN mkdir -p /var/lib/samba/private /var/log/samba /var/cache/samba /run/samba\nVOLUME /storage";
    let programs = "/usr/sbin/smbd /usr/bin/smbpasswd /usr/libexec/samba/*";
    build_image(project, "dockurr/samba:4.23", programs, libraries, rest);
}

#[tier::deep]
fn a_download_reaches_the_media_server_and_a_laptop_and_outlives_both_applications() {
    let home = Home::new(2);
    let project = &home.project;
    let store = AppStore::start(&project.lab);
    build_images(project);
    project.write("song.py", PUBLISH_SONG);
    project.run(&format!("python3 song.py {} {}", store.root().display(), store.url()));
    let song = fs::read(store.root().join("song.wav")).unwrap();
    APPLICATIONS.iter().for_each(|name| publish_real_entry(&store, name));
    for name in APPLICATIONS {
        project.run(&format!("bramble app install {name} --yes --shared-on board2 --protect"));
        project.run(&format!("bramble stack backup {name}"));
    }
    let add = format!(
        "bramble exec qbittorrent_qbittorrent wget -qO- --post-data 'urls={}/song.torrent&savepath=/DATA/Media/Music' \
         http://127.0.0.1:8080/api/v2/torrents/add",
        store.url()
    );
    project.await_output(&add, "Ok.");
    let progress =
        "bramble exec qbittorrent_qbittorrent wget -qO- http://127.0.0.1:8080/api/v2/torrents/info";
    project.await_output(progress, r#""progress":1,"#);

    let await_stream = || {
        project.run("bramble stack restart jellyfin");
        project.lab.wait("the media server streams the song", || {
            (1..30).any(|id| {
                let mut curl = home.computer.command("curl");
                let url = format!("http://10.67.0.1:8097/MediaItems/{id}.wav");
                curl.args(["-s", "-m", "2", "--noproxy", "*", &url]).output().unwrap().stdout
                    == song
            })
        });
    };
    await_stream();

    let addresses =
        project.run("echo 'a $ecret, with spaces' | bramble folder share --password-stdin");
    assert!(addresses.contains("smb://board2.local/Media"), "{addresses}");
    let smb = |node: u8, share: &str, password: &str, commands: &str| {
        let mut client = home.computer.command("smbclient");
        client.args([&format!("//10.67.0.{node}/{share}"), "-U", "bramble", "-E", "-c", commands]);
        client.env("PASSWD", password).current_dir(store.root()).output().unwrap()
    };
    let password = project.run("bramble folder password");
    assert_eq!(password, "a $ecret, with spaces");
    let laptop_has_song = || smb(2, "Media", &password, "get Music/song.wav -").stdout == song;
    project.lab.wait("the laptop reads the song", laptop_has_song);
    assert!(all_output(&smb(2, "Media", "wrong", "ls")).contains("LOGON_FAILURE"));
    assert!(smb(2, "Downloads", &password, "put song.torrent").status.success());
    project.run("bramble exec qbittorrent_qbittorrent rm /DATA/Downloads/song.torrent");
    let announced = || {
        all_output(
            &home
                .computer
                .command("timeout")
                .args(["3", "python3", "-c", BROWSE])
                .output()
                .unwrap(),
        )
    };
    project.lab.wait("the server is announced", || announced().contains("Bramble on board2"));

    project.run("bramble folder add Photos --on board1");
    project.lab.wait("the new shared folder is served", || {
        smb(1, "Photos", &password, "mkdir 2026").status.success()
    });
    for name in APPLICATIONS {
        project.run(&format!("bramble stack restore {name} --overwrite"));
    }
    assert_eq!(project.run(progress), "[]", "the downloader has returned to its backup");
    await_stream();
    for name in APPLICATIONS {
        project.run(&format!("bramble app uninstall {name} --trash"));
    }
    project.lab.wait("the laptop still reads the song", laptop_has_song);
    project.await_output("bramble problems", "No problems");

    project.run("bramble folder share --off");
    project.lab.wait("the server has stopped", || {
        !laptop_has_song() && !announced().contains("Bramble on")
    });
}
