//! The lab's power switch and network cable.

use crate::lab::Lab;

#[tier::wide]
fn a_node_responds_to_ping_only_with_power_and_a_cable() {
    let lab = Lab::standalone(2);
    let responds = || {
        let output = lab.on_node(1, "ping").args(["-c1", "-W1", "10.67.0.2"]).output();
        output.expect("ping is installed").status.success()
    };
    assert!(responds());
    lab.kill(2);
    assert!(!responds(), "the node has no power");
    let listing = lab.bramble(&["lab", "ls", "--format", "json"]);
    assert!(listing.contains(r#""has_power":false,"has_cable":true"#), "{listing}");
    lab.heal(2);
    assert!(!responds(), "a cable gives no power");
    lab.cut(2);
    lab.start(2);
    assert!(!responds(), "the cable is still unplugged");
    lab.heal(2);
    lab.wait("the node responds after `heal`", responds);
    lab.kill(2);
    lab.start(2);
    lab.wait("the node responds after `start`", responds);
}
