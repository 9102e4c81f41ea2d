// Browser and tabs for the tests of the status page. drive.mjs describes the options.

import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';

export const options = JSON.parse(process.argv[2]);
const require = createRequire(join(options.modules, '/'));
const puppeteer = require('puppeteer-core');
const AXE = readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');

/** Time limit for each step in milliseconds, long enough for a busy machine. */
const DEADLINE = 120_000;

const start = Date.now();
export const log = text => console.log(`${((Date.now() - start) / 1000).toFixed(1).padStart(6)} s  ${text}`);

export function check(condition, message) {
    if (!condition) throw new Error(message);
}

/** Page in the browser, with the errors that it caused. */
export class Tab {
    constructor(page, window) {
        Object.assign(this, { page, window, name: `${window.scheme}, ${window.width} wide`, errors: [], expected: null });
    }

    static async open(browser, window) {
        const tab = new Tab(await browser.newPage(), window);
        const { page } = tab;
        page.setDefaultTimeout(DEADLINE);
        tab.protocol = await page.createCDPSession();
        await tab.protocol.send('Performance.enable', { timeDomain: 'threadTicks' });
        const addError = text => {
            if (!tab.expected?.test(text)) tab.errors.push(text);
        };
        page.on('console', message => {
            if (['error', 'warn', 'assert'].includes(message.type())) addError(`${message.text()} ${message.location().url ?? ''}`);
        });
        page.on('pageerror', error => addError(`${error.stack ?? error}`));
        await page.evaluateOnNewDocument(() => {
            document.addEventListener('securitypolicyviolation', event =>
                console.error(`policy: ${event.violatedDirective} ${event.blockedURI} ${event.sample}`),
            );
        });
        await page.setViewport({ width: window.width, height: window.height });
        await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: window.scheme }]);
        return tab;
    }

    /** Waits until `condition`, which runs in the page with `values`, is true. */
    async until(what, condition, ...values) {
        try {
            await this.page.waitForFunction(condition, { timeout: DEADLINE, polling: 50 }, ...values);
        } catch (error) {
            const text = await this.page.evaluate(() => document.body.innerText.slice(0, 3000)).catch(() => '');
            // The reason comes last, because .ci/run shows the end of the output.
            throw new Error(`Text of the page:\n${text}\n${this.name}: not within ${DEADLINE} ms: ${what} (${error.message})`);
        }
    }

    has(what, selector, text) {
        return this.until(
            what,
            (selector, text) => [...document.querySelectorAll(selector)].some(node => node.innerText.includes(text)),
            selector,
            text,
        );
    }

    hasNot(what, selector, text) {
        return this.until(
            what,
            (selector, text) => ![...document.querySelectorAll(selector)].some(node => node.innerText.includes(text)),
            selector,
            text,
        );
    }

    /** Returns the CPU time of the page's main thread in milliseconds. */
    async cpuTime() {
        const { metrics } = await this.protocol.send('Performance.getMetrics');
        return 1000 * metrics.find(metric => metric.name === 'TaskDuration').value;
    }

    /** Loads the page and waits for its first list. The tab must be in front, because browsers slow down hidden tabs. */
    async visit() {
        await this.page.bringToFront();
        await this.page.goto(options.url);
        await this.until('a list', () => document.querySelector('#list > li') && document.querySelector('#cluster-table tbody tr'));
    }

    async fill(selector, text) {
        await this.page.$eval(selector, node => {
            node.value = '';
        });
        await this.page.type(selector, text);
    }

    /** Checks accessibility, that nothing is wider than the window, and that there was no error. */
    async inspect(state) {
        const found = await this.violations();
        const text = found.map(({ id, impact, nodes }) => `${id} (${impact}): ${nodes.map(node => node.html).join(' ')}`).join('\n');
        check(found.length === 0, `${this.name}, ${state}: accessibility violations:\n${text}`);
        const beyond = await this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
        check(beyond <= 0, `${this.name}, ${state}: the page is ${beyond} px wider than the window`);
        this.checkErrors(state);
        log(`${this.name}: ${state}: ok`);
    }

    async violations() {
        await this.page.evaluate(source => {
            if (!window.axe) (0, eval)(source);
        }, AXE);
        return this.page.evaluate(async () => (await window.axe.run(document, { resultTypes: ['violations'] })).violations);
    }

    checkErrors(state) {
        check(this.errors.length === 0, `${this.name}, ${state}: errors in the browser:\n${this.errors.join('\n')}`);
    }

    /** Runs `action`, which may cause errors that match `pattern`. */
    async expecting(pattern, action) {
        this.expected = pattern;
        await action();
        this.expected = null;
    }

    /** Saves a picture for the documentation. */
    async picture(name, area) {
        if (options.pictures) await this.page.screenshot({ path: join(options.pictures, `page-${name}.png`), ...area });
    }
}

export const browser = await puppeteer.launch({
    executablePath: options.chromium,
    headless: true,
    pipe: true,
    timeout: DEADLINE,
    protocolTimeout: 2 * DEADLINE,
    // The sandbox does not work as root, and the only page is our own.
    args: ['--no-sandbox', '--disable-dev-shm-usage', '--disable-gpu', '--no-proxy-server', '--lang=en-US'],
});
