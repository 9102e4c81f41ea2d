// Numbers, durations and times as text.

const count = n => Number(n).toLocaleString('en');
const plural = (n, one, many) => `${count(n)} ${n === 1 ? one : (many ?? one + 's')}`;
const percent = fraction => `${Math.round(fraction * 100)} %`;

function age(seconds) {
    for (const [length, unit] of [
        [86400, 'd'],
        [3600, 'h'],
        [60, 'min'],
    ]) {
        if (seconds >= length) return `${Math.floor(seconds / length)} ${unit}`;
    }
    return `${Math.max(0, Math.round(seconds))} s`;
}

/** Formats an RFC 3339 time in local time, with the date if it is not today. */
function time(text) {
    const at = new Date(text);
    if (Number.isNaN(at.getTime())) return el('span', {}, String(text));
    const today = at.toDateString() === new Date().toDateString();
    return el('time', { datetime: text, title: text }, `${today ? '' : `${at.toLocaleDateString()} `}${at.toLocaleTimeString()}`);
}
