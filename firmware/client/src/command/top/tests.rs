use ratatui_core::{backend::TestBackend, buffer::Buffer, style::Modifier, terminal::Terminal};
use ratatui_crossterm::crossterm::event::{KeyCode, KeyEvent};
use serde_json::json;

use super::*;

const NOW: u64 = 10_000_000;

/// Three nodes, one unreachable, and two services.
fn sample_cluster() -> Cluster {
    let node = |id: &str, name: &str, role: &str| json!({"id": id, "name": name, "role": role, "state": "ready", "availability": "active"});
    let readings = |cpu: f64, temperature: Option<f64>| {
        json!({
            "cpu_percent": cpu, "temperature_celsius": temperature, "uptime_seconds": 200_000,
            "memory_used_bytes": 1_u64 << 30, "memory_total_bytes": 4_u64 << 30,
            "disk_used_bytes": 29_u64 << 30, "disk_total_bytes": 30_u64 << 30,
        })
    };
    let task = |name: &str, slot: &str, node: &str, state: &str, error: &str| {
        json!({
            "id": format!("{name}{slot}"), "service": name, "name": name, "slot": slot,
            "board": node, "state": state, "desired": "running", "since": NOW - 90_000,
            "error": error, "message": "started",
        })
    };
    let mut disconnected = node("c", "pi-3", "manager");
    (disconnected["state"], disconnected["since"]) = (json!("down"), json!(NOW - 125_000));
    let mut hot = node("b", "pi-10", "manager");
    hot["problems"] = json!("the power supply is too weak");
    let put = json!({
        "cluster ": {"has_quorum": true},
        "board a": node("a", "pi-2", "leader"),
        "board b": hot,
        "board c": disconnected,
        "readings a": readings(7.3, Some(48.3)),
        "readings b": readings(93.0, Some(81.0)),
        "service web": {
            "id": "web", "name": "web", "mode": "replicated", "running": 1, "desired": 2,
            "image": "whoami:2@sha256:00", "ports": [{"published": 8080, "protocol": "tcp"}],
        },
        "service dns": {"id": "dns", "name": "dns", "mode": "global", "running": 2, "desired": 2},
        "task web1": task("web", "1", "a", "running", ""),
        "task web2": task("web", "2", "b", "failed", "the program ended with 1"),
        "task dnsa": task("dns", "a", "a", "running", ""),
        "later things": {"of": "a newer firmware"},
    });
    let mut cluster = Cluster::default();
    let change = serde_json::from_value(json!({"at": NOW, "put": put, "gone": []}));
    cluster.apply(change.expect("parse the change")).expect("valid input");
    cluster
}

fn press(view: &mut View, cluster: &Cluster, keys: &[KeyCode]) {
    for key in keys {
        assert!(view.press(KeyEvent::from(*key), &view.clone().lists(cluster, NOW)), "{key:?}");
    }
}

fn draw(cluster: &Cluster, view: &View, width: u16, height: u16) -> Buffer {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("create the terminal");
    let lists = view.lists(cluster, NOW);
    let (text, is_healthy) = cluster.summary();
    let screen = Screen { summary: (&text, is_healthy), lists: &lists, view, is_coloured: false };
    terminal.draw(|frame| screen.draw(frame.buffer_mut())).expect("draw the screen");
    terminal.backend().buffer().clone()
}

fn lines(buffer: &Buffer) -> Vec<String> {
    let rows = buffer.content().chunks(usize::from(buffer.area.width.max(1)));
    let text = rows.map(|row| row.iter().map(|cell| cell.symbol()).collect::<String>());
    text.map(|line| line.trim_end().to_owned()).collect()
}

#[test]
fn everything_is_on_the_screen_at_once() {
    let expected = [
        " Bramble  3 nodes, 2 services: pi-3 unreachable; web degraded",
        "",
        " NODE   ROLE     CPU   MEMORY        TEMP   DISK           TASKS   UPTIME   STATE",
        " pi-2   leader     7%   25% of 4GiB  48°C    97% of 30GiB  2       2 d      ready",
        " pi-3   manager                                            0                down 2 min",
        " pi-10  manager   93%   25% of 4GiB  81°C    97% of 30GiB  1       2 d      the power supply is to…",
        "",
        " SERVICE   RUNS    PORTS   UPDATE   IMAGE",
        " dns       2 of 2",
        " web       1 of 2  8080             whoami:2",
        "",
        " TASK ON pi-2   STATE    FOR    NODE   WHY",
        " dns.pi-2       running  1 min  pi-2   started",
        " web.1          running  1 min  pi-2   started",
        "",
        "",
        " Tab next list  ↑↓ move  s sort  q quit",
    ];
    assert_eq!(lines(&draw(&sample_cluster(), &View::default(), 100, 17)), expected);
}

#[test]
fn a_narrow_terminal_keeps_the_important_columns() {
    let expected = [
        " Bramble  3 nodes, 2 services: pi-",
        "",
        " NODE   CPU   TEMP   STATE",
        " pi-2     7%  48°C   ready",
        " pi-3                down 2 min",
        " SERVICE   RUNS    IMAGE",
        " dns       2 of 2",
        " web       1 of 2  whoami:2",
        " TASK ON pi-2   STATE    NODE",
        " dns.pi-2       running  pi-2",
        " web.1          running  pi-2",
        " Tab next list  ↑↓ move  s sort  q",
    ];
    assert_eq!(lines(&draw(&sample_cluster(), &View::default(), 34, 12)), expected);
}

#[test]
fn every_size_is_drawn() {
    let (cluster, mut view) = (sample_cluster(), View::default());
    for _ in 0..3 {
        for width in (0..120).step_by(7) {
            for height in 0..20 {
                draw(&cluster, &view, width, height);
            }
        }
        press(&mut view, &cluster, &[KeyCode::Tab]);
    }
    draw(&Cluster::default(), &view, 80, 24);
}

#[test]
fn keys_navigate_sort_and_quit() {
    let (cluster, mut view) = (sample_cluster(), View::default());
    let selected = |view: &View, index: usize| {
        let list = &view.lists(&cluster, NOW)[index];
        view.selected(index, list).map(|row| list.rows[row].id.clone()).unwrap_or_default()
    };
    assert_eq!(selected(&view, 0), "a", "pi-2 comes before pi-10");
    press(&mut view, &cluster, &[KeyCode::Down]);
    assert_eq!(selected(&view, 0), "c");
    press(&mut view, &cluster, &[KeyCode::Char('s')]);
    let busiest = view.lists(&cluster, NOW)[0].rows[0].id.clone();
    assert_eq!((busiest.as_str(), selected(&view, 0).as_str()), ("b", "c"), "the selection stays");
    press(&mut view, &cluster, &[KeyCode::Tab, KeyCode::End]);
    let lists = view.lists(&cluster, NOW);
    assert_eq!((lists[2].title.as_str(), lists[2].rows.len()), ("TASK OF web", 2));
    for key in [KeyCode::Char('q'), KeyCode::Esc] {
        assert!(!view.press(KeyEvent::from(key), &lists));
    }
}

#[test]
fn problems_are_bold_without_colours() {
    let buffer = draw(&sample_cluster(), &View::default(), 100, 17);
    let row = lines(&buffer).iter().position(|line| line.contains("down")).expect("find the row");
    let line = &buffer.content()[row * 100..][..100];
    assert!(line.iter().any(|cell| cell.modifier.contains(Modifier::BOLD)));
}

#[test]
fn without_a_terminal_there_is_one_table() -> Result<()> {
    let text = table(&sample_cluster()).render(&ListFormat::default())?;
    let expected = [
        "NODE      ROLE      CPU       MEMORY        TEMP      DISK           TASKS     UPTIME    STATE",
        "pi-2      leader    7%        25% of 4GiB   48°C      97% of 30GiB   2         2 d       ready",
        "pi-3      manager                                                    0                   down 2 min",
        "pi-10     manager   93%       25% of 4GiB   81°C      97% of 30GiB   1         2 d       the power supply is too weak",
    ];
    assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    Ok(())
}

#[test]
fn problems_appear_in_the_header_and_beside_their_service() -> Result<()> {
    let text = "is in a crash loop: 4 exits in a row, last exit code 3";
    let problems = json!([
        {"object": "service", "id": "dns", "name": "dns", "label": "in a crash loop", "text": text},
        {"object": "node", "id": "b", "name": "pi-10", "label": "with warnings"},
    ]);
    let change = json!({"put": {"cluster ": {"has_quorum": true, "problems": problems}}});
    let mut cluster = sample_cluster();
    cluster.apply(serde_json::from_value(change)?)?;
    let lines = lines(&draw(&cluster, &View::default(), 100, 17));
    assert!(lines[0].ends_with(": dns in a crash loop; pi-10 with warnings"), "{lines:#?}");
    assert!(lines.iter().any(|it| it.contains("2 of 2") && it.ends_with(text)), "{lines:#?}");
    Ok(())
}
