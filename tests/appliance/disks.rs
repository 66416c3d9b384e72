//! `bramble disk` on an emulated board with USB disks and a NAS.

use std::fs;

use crate::{
    busybox,
    command::{all_output, run, test_input, wait_for},
    computer::{ADMIN_CONFIG, Computer},
    dhcp,
    machine::{API_READY, BOOT, Machine, Model, Settings},
    nas::{NAME, Nas, PASSWORD, USER},
    one_board::BOOTSTRAPPING,
    segment::Segment,
    usb_disk::UsbDisk,
};

/// One node, and the administrator's shell.
struct Home {
    board: Machine,
    computer: Computer,
    // Dropped last.
    segment: Segment,
}

impl Home {
    fn start(segment: Segment, disks: Vec<UsbDisk>) -> Self {
        let cmdline = "norandmaps".to_owned();
        let mut board =
            Machine::with(&segment, 1, Settings { disks, cmdline, ..Settings::default() });
        let key = segment.key();
        board.card().configure(&format!(
            "[board]\nhostname = 'pi'\n[cluster]\nkey = '{key}'\n{ADMIN_CONFIG}"
        ));
        board.boot().wait_for(BOOTSTRAPPING, BOOT);
        let computer = Computer::new(&segment);
        computer.log_in(&format!("https://{}", dhcp::address(1)));
        let archive = segment.directory().join("busybox.tar");
        busybox::write_image(Model::Virt, &[], &archive);
        let home = Self { board, computer, segment };
        home.expect(&format!("docker load -i {}", archive.display()), "Loaded");
        home
    }

    /// Whether a line of shell succeeds, and its output.
    fn shell(&self, line: &str) -> (bool, String) {
        let (binary, address) = (test_input("BRAMBLE_BINARY"), dhcp::address(1));
        let prelude = format!(
            "export DOCKER_HOST=tcp://{address}:2376; bramble() {{ timeout 120 {} \"$@\"; }}",
            binary.display()
        );
        let output = self.computer.run("sh", &["-c", &format!("{prelude}; {line}")]);
        (output.status.success(), all_output(&output))
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        let (is_success, output) = self.shell(line);
        let state = "bramble disk ls; bramble volume ls; bramble why";
        assert!(is_success, "{line}: {output}\n{}", self.shell(state).1);
        output.trim().to_owned()
    }

    #[track_caller]
    fn refused(&self, line: &str, text: &str) {
        let (is_success, output) = self.shell(line);
        assert!(!is_success && output.contains(text), "{line}: {output}");
    }

    /// Waits until a line prints a text.
    fn expect(&self, line: &str, text: &str) {
        let diagnostics =
            || format!("{}\n{}", self.shell(line).1, self.shell("bramble disk ls; bramble why").1);
        wait_for(&format!("`{line}` prints `{text}`"), BOOT, diagnostics, || {
            self.shell(line).1.contains(text)
        });
    }

    /// Starts a service that is never restarted after a failure.
    fn serve(&self, name: &str, mounts: &str) {
        let options = "--quiet --restart-condition none --stop-signal KILL --network host";
        self.run(&format!(
            "bramble service create {options} --name {name} {mounts} {} sleep 1d",
            busybox::IMAGE
        ));
    }

    /// The name of the device of this size.
    fn device(&self, size: &str) -> String {
        let line = format!(
            "bramble disk ls --format '{{{{.Size}}}} {{{{.Device}}}}' | sed -n 's/^{size} //p' | head -1"
        );
        self.expect(&line, "sd");
        self.run(&line)
    }

    fn reboot(&mut self) {
        self.board.follow_reboot().wait_for(API_READY, BOOT * 2);
    }
}

#[tier::deep]
fn disks_are_known_by_their_uuid_and_may_be_unplugged() {
    let segment = Segment::new();
    let [photos, films] = [("photos", 100), ("films", 200)]
        .map(|(name, size)| UsbDisk::blank(segment.directory(), name, size));
    let (image, film) = (films.image.display().to_string(), segment.directory().join("film"));
    fs::write(&film, "a film").expect("write the file");
    run("mkntfs", &["--quiet", "--fast", "--force", &image]);
    run("ntfscp", &[&image, &film.display().to_string(), "Amélie.mkv"]);
    let mut home = Home::start(segment, vec![photos, films]);
    home.refused("bramble disk erase pi vda --confirm pi/vda", "boot disk");
    home.refused("bramble disk adopt card pi vda4", "boot disk");
    let (small, large) = (home.device("105MB"), home.device("210MB"));
    home.run(&format!("bramble disk erase pi {small} --confirm pi/{small}"));
    home.run(&format!(
        "bramble disk adopt photos pi {small} && bramble disk adopt films pi {large}"
    ));
    home.serve(
        "album",
        "--mount type=bind,src=/mnt/photos/2026,dst=/p --mount type=bind,src=/mnt/films,dst=/f",
    );
    home.run("bramble exec album sh -c 'echo a photo > /p/one; sync'");
    let read = "bramble exec --user 1000 album cat /p/one /f/Amélie.mkv";
    assert_eq!(home.run(read), "a photo\na film");
    home.refused("bramble exec album touch /f/new", "Read-only");

    home.board.set_plugged("photos", false);
    home.expect("bramble why album", "waits for disk photos");
    home.expect("bramble disk ls", "missing");
    home.board.set_plugged("photos", true);
    home.expect(read, "a photo\na film");

    home.run("bramble service update --quiet --restart-condition any album");
    home.board.cut_power();
    home.board.swap_disks();
    home.board.boot();
    home.expect(read, "a photo\na film");
    let named = home.run("bramble disk ls --format '{{.Name}} {{.Device}}'");
    assert!(named.contains(&format!("films {small}")), "the names were not swapped: {named}");
}

#[tier::deep]
fn a_nodes_data_moves_to_a_disk_waits_for_it_and_moves_back() {
    let segment = Segment::new();
    let ssd = UsbDisk::blank(segment.directory(), "ssd", 1000);
    let mut home = Home::start(segment, vec![ssd]);
    home.serve("app", "--mount src=rows,dst=/rows --mount type=bind,src=/opt/empty,dst=/empty --mount type=bind,src=/opt/app,dst=/app");
    home.run("bramble service update --quiet --restart-condition any app");
    home.run("bramble exec app sh -c 'echo row > /rows/one; chown 7:8 /rows/one; echo setting > /app/conf; sync'");
    home.run(&format!(
        "docker run --name own --network none {} sh -c 'test -e /mark && echo kept; touch /mark'",
        busybox::IMAGE
    ));
    let read = "bramble exec app sh -c 'cat /rows/one /app/conf; stat -c %u:%g /rows/one; df /rows /app /empty | grep -c /dev/sd'";
    let device = home.device("1.05GB");
    home.run(&format!(
        "bramble disk erase pi {device} --confirm pi/{device} && bramble disk adopt ssd pi {device}"
    ));

    home.run("bramble disk move-data pi --to ssd --yes --detach");
    home.board.follow_reboot().wait_for("moving the data", BOOT);
    home.board.cut_power();
    home.board.boot();
    home.expect(read, "row\nsetting\n7:8\n");
    if home.run("bramble disk ls").contains("was not moved") {
        home.run("bramble disk move-data pi --to ssd --yes --detach");
        home.reboot();
    }
    home.expect(read, "row\nsetting\n7:8\n3");
    assert_eq!(home.run("docker start --attach own"), "kept");
    home.refused("bramble disk rm ssd", "holds the data");
    home.refused("bramble disk move-data pi --abandon --yes", "only a missing disk");

    home.board.set_plugged("ssd", false);
    home.reboot();
    home.expect("bramble why app", "data disk is not connected");
    home.refused("docker volume create rows", "no usable data");
    home.board.set_plugged("ssd", true);
    home.reboot();
    home.expect(read, "row\nsetting\n7:8\n3");

    home.run("bramble disk move-data pi --to-boot-disk --yes --detach");
    home.reboot();
    home.expect(read, "row\nsetting\n7:8\n0");
    home.expect("bramble disk check ssd", "is consistent");
    let listing =
        format!("docker run --rm --network none -v /mnt/ssd:/d {} ls -A /d", busybox::IMAGE);
    assert_eq!(home.run(&listing), "lost+found");

    home.run("bramble disk move-data pi --to ssd --yes --detach");
    home.reboot();
    home.board.set_plugged("ssd", false);
    home.reboot();
    home.expect("bramble disk move-data pi --abandon --yes --detach && echo accepted", "accepted");
    home.reboot();
    home.expect("bramble why app", "missing from the disk");
    home.run("docker volume create fresh");
}

#[tier::deep]
fn shares_are_tested_and_stand_behind_a_path() {
    let segment = Segment::new();
    let nas = Nas::new(&segment);
    let home = Home::start(segment, Vec::new());
    fs::write(nas.share().join("known"), "what was there").expect("write the file");
    let smb = |password: &str| {
        format!(
            "echo {password} | bramble disk add-share smb smb://{NAME}/share -u {USER} --password-stdin"
        )
    };
    home.refused(&smb("wrong"), "check the user name and password");
    home.refused(&format!("bramble disk add-share nfs {NAME}:/typo"), "nothing was changed");
    home.run(&smb(PASSWORD));
    home.run(&format!("bramble disk add-share nfs nfs://{NAME}/share --path /srv/media"));
    for (name, path) in [("smb", "/mnt/smb"), ("nfs", "/srv/media")] {
        let mounts = format!(
            "--mount type=bind,src={path}/{name},dst=/own --mount type=bind,src={path}/known,dst=/known,ro --mount src={name},dst=/data"
        );
        home.serve(name, &mounts);
        home.run(&format!(
            "bramble exec {name} sh -c 'cp /known /own/file; cp /known /data; sync'"
        ));
        let copy = fs::read_to_string(nas.share().join(name).join("file"));
        assert_eq!(copy.expect("the file is on the server"), "what was there");
    }
    home.run("bramble protection enable --to /mnt/smb/backups");
    home.expect("bramble protection ls --format '{{.Loss}}' | grep -c 'since backup'", "2");
    let output =
        home.run("bramble disk ls --format json; bramble node logs pi; bramble node inspect pi");
    assert!(!output.contains(PASSWORD) && !home.board.console().has_printed(PASSWORD));
    drop(nas);
    assert!(
        home.segment
            .directory()
            .join("station/share/backups")
            .read_dir()
            .expect("list the directory")
            .count()
            > 2
    );
}
