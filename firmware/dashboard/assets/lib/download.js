// Hands a download to the browser, which streams it to disk. The node's half is src/downloads.rs.

/** Follows a single-use link. The response names the file. @type {(href: string) => void} */
export function startDownload(href) {
  const link = Object.assign(document.createElement('a'), { href });
  // With this attribute, Chromium rejects the accepted self-signed certificate whenever it needs a new connection.
  // Without it, other browsers may treat the click as leaving the page and close its streams.
  if (!navigator.userAgent.includes('Chrome/')) link.download = '';
  link.click();
}
