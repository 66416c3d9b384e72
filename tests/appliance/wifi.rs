//! Wi-Fi against hostapd, on two simulated radios (`mac80211_hwsim`) of one emulated board.
//!
//! The node uses the first radio. A container takes the second into its network namespace and runs
//! the access point. The scenarios share one boot, because booting takes longer than most of them.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    busybox,
    card::SETTINGS,
    command::{all_output, test_input},
    machine::{API_READY, BOOT, Machine, Model},
    observer::{Observer, WAIT_TIMEOUT},
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// Both contain characters that are syntax in `wpa_supplicant.conf`.
const SSID: &str = r#"Café "}#1"#;
const PASSWORD: &str = r##"hunter2 "# \x"##;
/// The WPA2 key of the two, as Raspberry Pi Imager writes it.
const HASHED: &str = "ffff5ff8be99b9baf1f83340051138c5efe6534157ad9532b2ce52c7763b0956";
const WRONG_PASSWORD: &str = "authentication failed: check the password";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Creates the radios and a DHCP server with one address. PID 1 is the node's. Power saving is
/// turned on, which is the default of a real radio but not of a simulated one.
const SETUP: &str = r"set -e
trap 'echo setup failed' EXIT
busybox tar -xf /hostapd.tar -C /
busybox chroot /proc/1/root /sbin/modprobe mac80211_hwsim
busybox nsenter -t 1 -n iw phy#1 set netns $$
busybox nsenter -t 1 -n iw wlan0 set power_save on
busybox ip address add 10.88.0.1/24 dev wlan1
busybox ip link set wlan1 up
printf 'interface wlan1\nstart 10.88.0.2\nend 10.88.0.2\nlease_file /tmp/leases\n' >/tmp/udhcpd.conf
printf 'option subnet 255.255.255.0\n' >>/tmp/udhcpd.conf
: >/tmp/leases
echo setup done
exec busybox udhcpd -f /tmp/udhcpd.conf";

#[tier::board]
fn a_node_joins_a_wpa2_network_and_explains_a_wrong_password() {
    let segment = Segment::new();
    let lab = Lab::start(&segment);
    lab.expect_warning(0, "network not found");
    wpa2(&lab);
    assert_no_secret(&lab.board.console().lines_with("").concat());
}

/// In the `wifi` suite.
#[tier::deep]
fn a_node_joins_wpa2_wpa3_and_open_networks_and_explains_each_failure() {
    let segment = Segment::new();
    let lab = Lab::start(&segment);
    lab.expect_warning(0, "network not found");
    wpa2(&lab);
    daemon_restart_keeps_the_supplicant(&lab);
    wpa3(&lab);
    hashed_key_and_hidden_network(&lab);
    open_network(&lab);

    lab.restart_daemon_with("");
    let left = lab.shell("busybox find /proc/1/root/usr -name 'wpa_supplicant' -o -name '*.so*'");
    let names = left.lines().filter_map(|path| path.rsplit('/').next()?.split('.').next());
    // The programs for replicated volumes need these.
    let kept = ["libblkid", "libc", "libcom_err", "libe2p", "libext2fs", "libuuid"];
    assert_eq!(
        BTreeSet::from_iter(names),
        kept.into(),
        "a node without Wi-Fi frees the supplicant's memory"
    );
    placeholder_address(&lab);
    assert_no_secret(&lab.board.console().lines_with("").concat());
}

fn wpa2(lab: &Lab) {
    let mark = lab.mark();
    lab.access_point(&protected("WPA-PSK", "another password"));
    lab.expect_warning(mark, WRONG_PASSWORD);
    let mut status = String::new();
    lab.observer.wait_every(POLL_INTERVAL, "status.txt names the wrong password", || {
        let file = lab.board.card().read_file(SETTINGS, "status.txt").unwrap_or_default();
        status = String::from_utf8_lossy(&file).into_owned();
        status.contains(WRONG_PASSWORD)
    });
    assert_no_secret(&status);

    // A new supplicant also has no backoff from the failed attempts.
    let (mark, killed) = (lab.mark(), lab.supplicant());
    lab.access_point(&protected("WPA-PSK", PASSWORD));
    lab.shell(&format!("kill -9 {killed}"));
    lab.expect_warning(mark, "wpa_supplicant exited");
    lab.expect_connection();
    lab.board.console().wait_after(mark, "health warning cleared", WAIT_TIMEOUT);
    assert_no_secret(&lab.shell(&format!("cd /proc/{}; cat cmdline environ", lab.supplicant())));
    assert_eq!(lab.shell("busybox nsenter -t 1 -n iw wlan0 get power_save"), "Power save: off");
    assert!(lab.shell("iw reg get").contains("country DE"));
}

fn daemon_restart_keeps_the_supplicant(lab: &Lab) {
    let before = lab.supplicant();
    lab.restart_daemon_with(&wifi(Some(PASSWORD)));
    lab.expect_connection();
    assert_eq!(lab.supplicant(), before);
}

/// The warning also shows that the new daemon monitors the supplicant that it adopted.
fn wpa3(lab: &Lab) {
    let mark = lab.mark();
    lab.access_point(&protected("SAE", "another password"));
    lab.expect_warning(mark, WRONG_PASSWORD);
    lab.access_point(&protected("SAE", PASSWORD));
    lab.expect_connection();
}

fn hashed_key_and_hidden_network(lab: &Lab) {
    let (mark, before) = (lab.mark(), lab.supplicant());
    lab.restart_daemon_with(&(wifi(Some(HASHED)) + "hidden = true\n"));
    lab.expect_warning(mark, "requires WPA3, which cannot use a hashed key");
    assert_ne!(lab.supplicant(), before);
    // On another channel, so that the access point is not known from an earlier scan.
    let hidden = "ignore_broadcast_ssid=1\nchannel=6\n";
    lab.access_point(&(protected("WPA-PSK SAE", PASSWORD) + hidden));
    lab.expect_connection();
}

fn open_network(lab: &Lab) {
    lab.access_point("");
    lab.restart_daemon_with(&wifi(None));
    lab.expect_connection();
}

/// The daemon finds the radio as it is after the boot of a Pi 5.
fn placeholder_address(lab: &Lab) {
    let link = "busybox nsenter -t 1 -n busybox ip link";
    lab.shell(&format!("{link} set wlan0 down && {link} set wlan0 address b8:27:eb:74:f2:6c"));
    lab.restart_daemon_with(&wifi(None));
    lab.wait_until(&format!("{link} show wlan0 | grep 'link/ether 02:'"));
}

fn assert_no_secret(text: &str) {
    for secret in ["hunter2", &hex("hunter2"), HASHED] {
        assert!(!text.contains(secret), "{text}");
    }
}

fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// The `[wifi]` section of `bramble.toml`.
fn wifi(password: Option<&str>) -> String {
    let password = password.map(|it| format!("password = '{it}'\n")).unwrap_or_default();
    format!("[wifi]\nssid = '{SSID}'\ncountry = 'DE'\n{password}")
}

/// The security settings of `hostapd.conf`.
fn protected(key_management: &str, password: &str) -> String {
    let frame_protection = match key_management {
        "SAE" => 2,
        other => u8::from(other.contains("SAE")),
    };
    format!(
        "wpa=2\nrsn_pairwise=CCMP\nwpa_key_mgmt={key_management}\nieee80211w={frame_protection}\n\
         wpa_passphrase={password}\n"
    )
}

/// The board and the access point's container on it.
struct Lab {
    observer: Observer,
    board: Machine,
    container: String,
    /// `bramble.toml` without `[wifi]`.
    settings: String,
}

impl Lab {
    fn start(segment: &Segment) -> Self {
        let mut board = Machine::parallel(segment, 1);
        // Otherwise the simulator's monitor interface would count as a wired one.
        let settings =
            format!("[cluster]\nkey = '{}'\n[network]\ninterface = 'eth0'\n", segment.key());
        board.card().configure(&(settings.clone() + &wifi(Some(PASSWORD))));
        board.boot().wait_for(BOOTSTRAPPING, BOOT);
        let observer = Observer::join(segment, 1);
        observer.load_busybox_with(Model::Virt, &[&test_input("BRAMBLE_HOSTAPD_ARM64")]);
        let constraint = format!("node.id=={}", observer.machine_at(&board.address()).id);
        let create = ["service", "create", "--detach", "--quiet", "--name", "ap"];
        let once = ["--restart-condition", "none", "--constraint", &constraint];
        let access = ["--label", "bramble.privileged=true", "--label", "bramble.pid=host"];
        observer.docker_with_retry(
            &[&create[..], &once, &access, &[busybox::IMAGE, "sh", "-c", SETUP]].concat(),
        );
        observer.wait_every(POLL_INTERVAL, "the access point's radio is ready", || {
            let log = all_output(&observer.try_docker(&["service", "logs", "--raw", "ap"]));
            assert!(!log.contains("setup failed"), "{log}");
            log.contains("setup done")
        });
        let task = observer.docker(&["service", "ps", "--quiet", "--no-trunc", "ap"]);
        Self { observer, board, container: format!("ap.1.{}", task.trim()), settings }
    }

    /// Replaces the access point. The node is disconnected when this returns.
    fn access_point(&self, security: &str) {
        let config = format!("interface=wlan1\nssid2={}\nchannel=1\n{security}", hex(SSID));
        let script = r#"busybox killall -q hostapd
            while busybox pidof hostapd; do sleep 0.1; done
            printf %s "$0" >/tmp/hostapd.conf
            hostapd -B /tmp/hostapd.conf"#;
        self.observer.docker(&["exec", &self.container, "sh", "-c", script, &config]);
    }

    /// Kills the daemon. Its successor reads `wifi`, as it would after a reboot.
    fn restart_daemon_with(&self, wifi: &str) {
        let (mark, settings) = (self.mark(), self.settings.clone() + wifi);
        let script = r#"printf %s "$0" >/proc/1/root/run/bramble/bramble.toml
            kill -9 $(grep -l 'appliance-daemo[n]' /proc/[0-9]*/cmdline | cut -d / -f 3)"#;
        // The reply is lost with the daemon.
        self.observer.try_docker(&["exec", &self.container, "sh", "-c", script, &settings]);
        self.board.console().wait_after(mark, API_READY, BOOT);
        self.wait_until("true");
    }

    /// The PID of the only supplicant.
    fn supplicant(&self) -> u32 {
        let pids = self.shell("busybox pidof wpa_supplicant");
        pids.parse().unwrap_or_else(|_| panic!("expected one supplicant: {pids}"))
    }

    /// Waits until the node responds over Wi-Fi at its leased address.
    fn expect_connection(&self) {
        self.wait_until("busybox ping -c 1 -W 1 -I wlan1 10.88.0.2");
    }

    fn expect_warning(&self, mark: usize, text: &str) {
        let line = self.board.console().wait_after(mark, text, WAIT_TIMEOUT);
        println!("{:6.1} s {}", line.at.as_secs_f64(), line.text);
        let is_warning = || self.board.console().problems().iter().any(|it| it.contains(text));
        self.observer.wait(&format!("`{text}` is a health warning"), is_warning);
    }

    fn mark(&self) -> usize {
        self.board.console().mark()
    }

    fn shell(&self, script: &str) -> String {
        self.observer.docker(&["exec", &self.container, "sh", "-c", script]).trim().to_owned()
    }

    fn wait_until(&self, script: &str) {
        self.observer.wait_every(POLL_INTERVAL, &format!("`{script}` succeeds"), || {
            self.observer
                .try_docker(&["exec", &self.container, "sh", "-c", script])
                .status
                .success()
        });
    }
}
