"""Every way to recover a lost node's volumes, and then, in a second lab, the whole cluster."""

import gzip
import json
import os
import re
from pathlib import Path

from checks.storage import archive, choose, download_cluster_backup, downloaded_file, expect_refusal, press
from harness import Dashboard, expect, launch

SCHEDULE = {"bramble.backup": "@yearly", "bramble.backup.to": "board1/backups:"}
# The restore command appends, so a dump that is loaded twice shows.
DUMP = {"bramble.backup.command": "echo dump; busybox cat /data/rows; true"}
DUMP["bramble.backup.restore"] = "busybox tail -n +2 >> /data/rows"


def service(labels: dict[str, str], *volumes: str) -> dict:
    process = {"image": "busybox", "command": "busybox sleep 9999", "stop_signal": "SIGKILL"}
    placement = {"constraints": ["node.labels.data == yes"]}
    return process | {"volumes": volumes, "deploy": {"labels": labels, "placement": placement}}


def allow_data(ui: Dashboard, hostname: str) -> None:
    node = ui.api("GET", f"/nodes/{hostname}")
    spec = node["Spec"] | {"Labels": {"data": "yes"}}
    ui.api("POST", f"/nodes/{node['ID']}/update?version={node['Version']['Index']}", spec)


def restore_file(ui: Dashboard, volume: str, name: str, content: bytes) -> None:
    lost = ui.page.get_by_role("table", name="Unavailable volumes").get_by_role("row").filter(has_text=volume)
    lost.get_by_role("button", name="Restore").click()
    for damaged in [content[:-9], b"not found"]:
        choose(ui, "Backup file", damaged, name)
        expect_refusal(ui, "Restore", "nothing was changed")
    choose(ui, "Backup file", content, name)
    ui.confirm("Restore")
    expect(lost).to_have_count(0)


def downloaded_dump(ui: Dashboard, volume: str) -> bytes:
    with ui.page.expect_download() as download:
        ui.menu(f"Actions for {volume} on board2", "Download")
    return gzip.decompress(Path(download.value.path()).read_bytes())


def lose_node(ui: Dashboard) -> None:
    services = {
        "db": service(SCHEDULE | DUMP | {"bramble.backup.dumps": "/data,/wal"}, "./db:/data", "./wal:/wal"),
        "photos": service(SCHEDULE, "/srv/bramble-recovery:/data"),
        "ledger": service(DUMP, "./ledger:/data"),
        "cache": service({}, "./cache:/data"),
    }
    allow_data(ui, "board3")
    ui.deploy("home", json.dumps({"services": services}))
    bind = "%2Fsrv%2Fbramble-recovery"
    for volume in ["home.db", "home.cache"]:
        ui.api("PUT", f"/bramble/volumes/{volume}/archive?node=board3", archive({"rows": b"one\n"}))
    ui.api("POST", f"/bramble/volumes/{bind}/restore?node=board3&stop=1", archive({"rows": b"photo"}))
    for volume in ["home.db", "home.wal", bind]:
        ui.api("POST", f"/bramble/volumes/{volume}/backups?node=board3")
    allow_data(ui, "board2")
    ui.open("#/storage")
    expect(ui.page.get_by_role("row").filter(has_text="/srv/bramble-recovery")).to_contain_text(re.compile(r"5\sB"))
    ui.lab("kill", "3")


def recover_node(ui: Dashboard, downloads: Path) -> None:
    lose_node(ui)
    expect(ui.page.get_by_role("button", name="Restore all")).to_be_visible()
    ui.check("recovery-lost")
    press(ui, "Restore all")
    ui.check("recovery-restore-all")
    ui.confirm("Restore all")
    assert downloaded_dump(ui, "home.db") == b"dump\none\n"
    assert downloaded_file(ui, "Actions for /srv/bramble-recovery on board2", "rows") == b"photo"
    restore_file(ui, "home.ledger", "ledger.dump (1).gz", gzip.compress(b"dump\ntwo\n"))
    assert downloaded_dump(ui, "home.ledger") == b"dump\ntwo\n"

    ui.menu("More ways to recover home.cache", "Discard")
    expect(ui.dialog).to_contain_text("home_cache will start without it")
    ui.dialog.get_by_role("textbox").fill("home.cache")
    ui.confirm("Discard volume")
    expect(ui.page.get_by_role("button", name="Actions for home.cache on board2")).to_have_count(1)
    ui.lab("start", "3")
    ui.menu("Actions for home.cache on board3", "Use this copy")
    ui.confirm("Use this copy")
    returned = ui.page.get_by_role("row").filter(has_text="home.cache").filter(has_text="board3")
    expect(returned).to_contain_text("Ready")
    for name, content in zip(["key", "backup"], download_cluster_backup(ui), strict=True):
        (downloads / name).write_bytes(content)


def recover_cluster(ui: Dashboard, downloads: Path) -> None:
    ui.open("#/storage?tab=backups")
    press(ui, "Restore cluster")
    choose(ui, "Backup file", (downloads / "backup").read_bytes())
    ui.dialog.get_by_label("Recovery key").fill(ui.api("POST", "/bramble/cluster/recovery-key"))
    expect_refusal(ui, "Restore", "nothing was changed")
    ui.check("recovery-cluster")
    choose(ui, "Or its file", (downloads / "key").read_text().encode("utf-16"))
    press(ui, "Restore")
    expect(ui.dialog).to_contain_text("1 stack, 4 services")
    ui.check("recovery-cluster-restored")
    ui.confirm("Done")
    allow_data(ui, "board1")
    restore_file(ui, "home.cache", "cache.tar.gz", gzip.compress(archive({"rows": b"three"})))
    ui.open("#/storage")
    assert downloaded_file(ui, "Actions for home.cache on board1", "rows") == b"three"


def run(ui: Dashboard) -> None:
    ui.sign_in()
    {"node": recover_node, "cluster": recover_cluster}[os.environ["STAGE"]](ui, Path(os.environ["DOWNLOADS"]))


if __name__ == "__main__":
    with launch() as dashboard:
        run(dashboard)
