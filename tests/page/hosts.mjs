// Tests host names on the status page. tests/system/hosts/page.rs starts the server, and runs this script with one argument in JSON.
// Its keys `url`, `modules`, `chromium` and `pictures` are those of drive.mjs.

import { createRequire } from 'node:module';
import { join } from 'node:path';

const options = JSON.parse(process.argv[2]);
const puppeteer = createRequire(join(options.modules, '/'))('puppeteer-core');

/** Time limit for each step in milliseconds, long enough for a busy machine. */
const DEADLINE = 120_000;

// The sandbox does not work as root, and the only page is our own.
const args = ['--no-sandbox', '--disable-dev-shm-usage', '--disable-gpu', '--no-proxy-server'];
const browser = await puppeteer.launch({ executablePath: options.chromium, args, pipe: true, timeout: DEADLINE });
try {
    const page = await browser.newPage();
    const errors = [];
    page.on('pageerror', error => errors.push(error));
    page.setDefaultTimeout(DEADLINE);
    await page.setViewport({ width: 1280, height: 800 });

    const has = async (selector, text) => {
        const isShown = (selector, text) => [...document.querySelectorAll(selector)].some(node => node.innerText.includes(text));
        await page.waitForFunction(isShown, { polling: 50 }, selector, text).catch(async () => {
            throw new Error(`${await page.evaluate(() => document.body.innerText)}\n${errors}\n${selector} lacks "${text}"`);
        });
    };
    const row = name => `#list > li[data-key="${name}"]`;

    await page.goto(options.url);
    await has('#notices', 'cluster-2: *: HTTPRoute shop/unnamed: Gateway infra/gone does not exist (and 4 more)');
    await has(row('shop.example.com'), 'not ready, HTTPRoute shop/web has no ready endpoint');
    await has(row('login.example.com'), 'rejected, HTTPRoute blog/login: this namespace of this cluster may not claim the name');
    await has(row('*.apps.example.com'), 'does not apply to names of the zone file: legacy.apps.example.com');

    await page.click(`${row('shop.example.com')} button`);
    await has('.detail', 'cluster-1: HTTPRoute shop/web, Gateway infra/public, Service shop/web');
    await page.select('.detail label:nth-of-type(2) select', 'HTTPS');
    await has('.detail pre', 'IN HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1');
    await has('.detail .returned', '104.16.1.1*');
    if (options.pictures) await page.screenshot({ path: join(options.pictures, 'page-hosts.png'), fullPage: true });

    // A link opens a wildcard that the filter excludes, and explains the apex, which has as many labels as SERVICE.NAMESPACE.
    await page.goto('about:blank');
    await page.goto(`${options.url}#state=rejected&service=*.apps.example.com&name=example.com&type=MX`);
    await has('.detail', 'cluster-1: HTTPRoute shop/apps');
    await has('#count', '5 names of 7 match');
    await has('#explained pre', 'IN MX 10 ns1.example.com.');
    if (errors.length) throw errors[0];
} finally {
    await browser.close();
}
