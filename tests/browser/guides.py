"""Follows every link of the guides that the dashboard serves, on a LAN without the internet."""

from harness import expect, launch

LINKS = "[...document.querySelectorAll('main a[href^=\"#/guides/\"]')].map((link) => link.getAttribute('href'))"
PICTURES_LOADED = "[...document.querySelectorAll('.guide img')].every((image) => image.complete && image.naturalWidth)"

with launch() as ui:
    ui.sign_in()
    page = ui.page
    ui.open("#/nodes")
    page.get_by_role("link", name="Read the guide").click()
    expect(page.locator("h1")).to_have_text("Nodes")
    expect(page.locator(".guide h2").first).to_be_visible()
    page.get_by_role("navigation", name="Breadcrumb").get_by_role("link", name="Guides").click()
    expect(page.locator("h1")).to_have_text("Guides")
    ui.check("guides")
    pending = set(page.evaluate(LINKS))
    page.get_by_role("link", name="Restore a backup").click()
    expect(page.locator("#section-restore")).to_be_in_viewport()
    ui.check("guide")

    visited = set()
    while pending - visited:
        link = min(pending - visited)
        visited.add(link)
        path, _, section = link.partition("?section=")
        page.evaluate("(link) => { location.hash = link }", link)
        expect(page.locator(f'.guide[data-file="{path.removeprefix("#/guides/")}.md"]')).to_be_visible()
        if section:
            expect(page.locator(f'[id="section-{section}"]').first).to_be_in_viewport()
        ui.wait(f"the pictures of {link}", lambda: page.evaluate(PICTURES_LOADED))
        assert "<!--" not in page.locator(".guide").inner_text(), link
        pending.update(page.evaluate(LINKS))
    assert len({link.partition("?")[0] for link in visited}) > 30, visited
    assert not ui.errors, ui.errors
