// Announcements to screen readers.

/** Shortest time between two announcements to screen readers, in milliseconds. */
const ANNOUNCE_INTERVAL = 4000;

let announceTimer = null;
let announcedAt = 0;

function announce(text) {
    clearTimeout(announceTimer);
    const delay = Math.max(50, announcedAt + ANNOUNCE_INTERVAL - Date.now());
    announceTimer = setTimeout(() => {
        announcedAt = Date.now();
        $('announcement').textContent = text;
    }, delay);
}
