// Choice between light and dark colours.

const theme = $('theme');
try {
    theme.value = localStorage.getItem('signpost-theme') ?? '';
} catch {
    // Storage may be disabled. The choice is then lost with the page.
}

function applyTheme() {
    document.documentElement.dataset.theme = theme.value;
}

theme.addEventListener('change', () => {
    applyTheme();
    try {
        localStorage.setItem('signpost-theme', theme.value);
    } catch {
        // See above.
    }
});
applyTheme();
