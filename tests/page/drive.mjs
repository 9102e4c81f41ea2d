// Tests the status page in a real browser. The first failed check ends the test with a message.
//
// tests/system/status_page.rs starts the server with its clusters, and runs this script with one argument in JSON:
//
//   url        address of the page
//   modules    directory where `npm ci` was run
//   chromium   path of the browser
//   signpost   path of the program, for drains and for a restart
//   config     configuration of the running server
//   server     process id of the server, which the test stops
//   manifests  manifest directory of the cluster virginia
//   plain      number of services named service-N, besides a few special ones
//   pictures   directory for the pictures in the documentation, or null

import { execFileSync, spawn } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { Tab, browser, check, log, options } from './browser.mjs';

/** Limit for the page's CPU time until the first list, and for a search, in milliseconds. The elapsed time depends on the machine and is
 * only printed (`cargo test --test system status_page -- --nocapture`). */
const MAX_CPU_TIME = 2_000;
const MARKUP = '<img src=x onerror="document.title=\'broken\'"><b>bold</b>';
const WINDOWS = [
    { scheme: 'light', width: 1280, height: 800 },
    { scheme: 'dark', width: 1280, height: 800 },
    { scheme: 'light', width: 360, height: 740 },
    { scheme: 'dark', width: 360, height: 740 },
];

function signpost(...words) {
    execFileSync(options.signpost, [...words, '--config', options.config], { stdio: ['ignore', 'ignore', 'inherit'] });
}

const times = { list: [], search: [] };
/** Services in tests/system/status_page.rs that are not named service-N. */
const SPECIAL_SERVICES = 4;

/** Tests one window. `isFirst` and `isFull` add checks that do not depend on size and colours. */
async function testWindow(tab, isFirst, isFull) {
    const { page, window } = tab;
    const isNarrow = window.width < 640;
    const perPage = isNarrow ? 30 : 100;

    // First list, with all services.
    await tab.visit();
    const list = await page.evaluate(() => performance.getEntriesByName('first list')[0].startTime);
    times.list.push({ elapsed: list, cpu: await tab.cpuTime() });
    const all = options.plain + SPECIAL_SERVICES;
    await tab.has('the number of services', '#count', `${all.toLocaleString('en')} services`);
    check((await page.$$eval('#list > li', rows => rows.length)) === perPage, `${tab.name}: a page of the list has ${perPage} services`);
    for (const name of ['virginia', 'ireland', 'tokyo']) {
        await tab.has(`${name} in the table`, '#cluster-table tbody tr', name);
        await tab.until(
            `${name} on the map`,
            name => [...document.querySelectorAll('#marks title')].some(title => title.textContent.startsWith(`${name}:`)),
            name,
        );
    }
    await tab.has('three synced clusters', '#facts', '3 of 3 synced');
    await tab.has('the failed cluster in the summary', '#facts', '1 of 3 failed');
    await tab.has('the failed cluster in the table', '#cluster-table tbody tr', 'failed');
    await tab.has('the effect of the failure', '#notices li', 'tokyo: 104.16.3.1:8080 fails and is down');
    await tab.has('the name that is down comes first', '#list > li:nth-child(1) .head:has(.s-down)', 'unready.shop');
    await tab.has('the name that has failed over follows', '#list > li:nth-child(2) .head:has(.s-failedOver)', 'cart.shop');
    await tab.has('the live connection', '#live', 'Live');
    const background = await page.$eval('body', node => getComputedStyle(node).backgroundColor);
    const [red] = background.match(/\d+/g).map(Number);
    check(window.scheme === 'dark' ? red < 64 : red > 192, `${tab.name}: the background is ${background}`);
    if (isFirst) await tab.inspect('the list');
    await tab.picture(
        `${isNarrow ? 'phone' : 'wide'}-${window.scheme}`,
        isNarrow ? {} : { clip: { x: 0, y: 0, width: window.width, height: 1000 } },
    );

    // Search by keyboard.
    await page.keyboard.press('/');
    check((await page.evaluate(() => document.activeElement.id)) === 'search', `${tab.name}: / moves the focus to the search`);
    await page.keyboard.type('service-499');
    await tab.has('eleven services', '#count', `11 services of ${all.toLocaleString('en')} match`);
    check((await page.$$eval('#list > li', rows => rows.length)) === 11, `${tab.name}: eleven rows`);
    check(page.url().includes('search=service-499'), `${tab.name}: the search is in the URL: ${page.url()}`);
    const before = await tab.cpuTime();
    const found = await page.evaluate(
        () =>
            new Promise(done => {
                const [search, count] = ['search', 'count'].map(id => document.getElementById(id));
                const start = performance.now();
                new MutationObserver((_, observer) => {
                    if (!/^1 service of/.test(count.innerText)) return;
                    observer.disconnect();
                    done(performance.now() - start);
                }).observe(count, { childList: true, characterData: true, subtree: true });
                search.value = 'service-4321';
                search.dispatchEvent(new Event('input'));
            }),
    );
    times.search.push({ elapsed: found, cpu: (await tab.cpuTime()) - before });

    // Filters.
    await page.click('#clear');
    await tab.has('all again', '#count', `${all.toLocaleString('en')} services`);
    check((await page.$eval('#search', node => node.value)) === '', `${tab.name}: the search is empty`);
    await page.select('#nameState', 'down');
    await tab.has('one name without a working cluster', '#count', '1 service of');
    await tab.has('the name without a working cluster', '#list', 'unready.shop');
    await page.select('#nameState', '');
    await page.select('#state', 'down');
    await tab.has('one service that is down', '#count', '1 service of');
    await tab.has('the service that is down', '#list', 'cart.shop');
    if (isFull) await testFilters(tab, perPage, all);
    else {
        await page.click('#clear');
        await tab.has('all again', '#count', `${all.toLocaleString('en')} services`);
    }

    // One service by keyboard: candidates, verdicts, votes and load.
    await tab.fill('#search', 'cart.shop');
    await tab.has('one service', '#count', '1 service of');
    await page.focus('#list button');
    await page.keyboard.press('Enter');
    await tab.has('candidates', '.detail caption', 'Candidates in order');
    check(
        (await page.$eval('#list button', node => node.getAttribute('aria-expanded'))) === 'true',
        `${tab.name}: the button reports the open service`,
    );
    await tab.has('the load', '.detail tbody tr', '0.70');
    await tab.has('the verdict on an endpoint that answers', '.detail tbody tr', 'up');
    await tab.has('the verdict on an endpoint that does not', '.detail tbody tr', 'down');
    await tab.has('a vote', '.detail tbody tr', 'this instance: down');
    check(page.url().includes('service=shop%2Fcart'), `${tab.name}: the service is in the URL: ${page.url()}`);
    await page.$eval('#services', node => node.scrollIntoView());
    await tab.picture(`service-${isNarrow ? 'phone' : 'wide'}-${window.scheme}`);

    // A drain appears everywhere without a reload, and its reason is not interpreted as markup.
    const drained = Date.now();
    // The documentation shows the dark pages, so they have a plausible reason.
    const reason = window.scheme === 'dark' ? 'new racks' : MARKUP;
    signpost('drain', 'ireland', '--reason', reason);
    await tab.has('a drained cluster', '#cluster-table tbody tr', 'drained');
    log(`${tab.name}: the drain was visible after ${Date.now() - drained} ms, including the command`);
    await tab.has('the drain in the history', '#event-list li', `: ${reason}`);
    await tab.until('an announcement of the drain', () => document.querySelector('#announcement').textContent.includes('drained'));
    await tab.has('the drain among the directives', '#directives', reason);
    await tab.has('the drain in the open service', '.detail .directives', reason);
    await tab.has('the drain in the list', '#list .backends', 'drained');
    check((await page.$('img, b')) === null, `${tab.name}: a reason became markup`);
    check((await page.title()) === 'Signpost', `${tab.name}: the title is ${await page.title()}`);
    await tab.inspect('an open service and a drained cluster');
    // The picture starts below the history, which has the markup of earlier drains.
    const top = await page.$eval('#clusters', node => node.getBoundingClientRect().top + scrollY - 8);
    await tab.picture(
        `drained-${isNarrow ? 'phone' : 'wide'}-${window.scheme}`,
        isNarrow ? {} : { clip: { x: 0, y: top, width: window.width, height: 1300 } },
    );
    signpost('undrain', 'ireland');
    await tab.hasNot('the end of the drain', '#cluster-table tbody tr', 'drained');

    if (isFull) await testHistory(tab);
    await page.focus('#list button');
    await page.keyboard.press('Escape');
    await tab.until('a closed service', () => !document.querySelector('.detail'));
    check((await page.evaluate(() => document.activeElement.innerText)) === 'cart.shop', `${tab.name}: the focus is on the closed service`);

    // The explain form.
    await tab.fill('#q-name', 'cart.shop');
    await tab.fill('#q-client', '192.0.2.7');
    await page.keyboard.press('Enter');
    await tab.has('an explanation', '#explained dd', 'new-york');
    await tab.has('an answer', '#explained pre', 'IN A 104.16.1.1');
    await tab.until('the nearest cluster first', () => document.querySelector('#explained tbody th')?.innerText === 'virginia');
    await tab.until('the client on the map', () => document.querySelector('#marks .s-client') && document.querySelector('#routes .first'));
    await tab.inspect('an explanation');
    await page.$eval('#explain', node => node.scrollIntoView());
    await tab.picture(`explain-${isNarrow ? 'phone' : 'wide'}-${window.scheme}`);
    if (isFull) await testExplainForm(tab);
    tab.checkErrors('at the end');
    // Stop the requests of this tab while others are tested.
    await page.goto('about:blank');
}

async function testFilters(tab, perPage, all) {
    const { page } = tab;
    // These filters stop at a time limit, which a busy machine reaches with all services.
    await tab.fill('#search', 'shop');
    await page.select('#state', 'unhealthy');
    await tab.has('the unhealthy services', '#count', '3 services of');
    await page.select('#state', '');
    await tab.fill('#search', 'only-here');
    await page.select('#cluster', 'ireland');
    await tab.has('no service, because Ireland lacks it', '#count', '0 services of');
    await page.select('#cluster', 'virginia');
    await tab.has('the service in Virginia', '#count', '1 service of');
    await page.click('#clear');
    await tab.has('all again', '#count', `${all.toLocaleString('en')} services`);
    await page.click('#next');
    await tab.has('the second page', '#page', `${perPage + 1} to ${2 * perPage}`);
    await page.click('#previous');
    await tab.has('the first page', '#page', `1 to ${perPage}`);
}

/** The URL restores the page after a reload and with the back button. */
async function testHistory(tab) {
    const { page } = tab;
    await page.reload();
    await tab.has('the open service after a reload', '.detail caption', 'Candidates in order');
    check((await page.$eval('#search', node => node.value)) === 'cart.shop', `${tab.name}: the search after a reload`);
    await page.keyboard.press('Escape');
    await tab.until('a closed service', () => !document.querySelector('.detail'));
    await page.goBack();
    await tab.has('the open service after going back', '.detail caption', 'Candidates in order');
}

/** Queries from inside a cluster, and invalid ones. */
async function testExplainForm(tab) {
    const { page } = tab;
    await page.select('#q-view', 'virginia');
    await tab.fill('#q-client', '');
    // The choice survives a refresh of the status. The page requests the second status after it has shown the first.
    for (let n = 0; n < 2; n++) await page.waitForResponse(response => response.url().includes('/status'));
    await page.click('#question .main');
    await tab.has('the internal view', '#explained dd', 'internal to virginia');
    await tab.has('the clusterIP', '#explained pre', 'IN A 10.1.0.1');
    await tab.expecting(/status of 400/, async () => {
        for (const [field, text, error] of [
            ['#q-name', 'a..b', 'is not a valid domain name'],
            ['#q-name', MARKUP, 'is not a valid domain name'],
            ['#q-client', 'nowhere', 'client'],
        ]) {
            await tab.fill('#q-name', 'cart.shop');
            await tab.fill('#q-client', '');
            await tab.fill(field, text);
            await page.keyboard.press('Enter');
            await tab.has(`an error about ${text}`, '#explained .error', error);
        }
        await tab.inspect('an invalid query');
        await page.click('#clear-question');
        await tab.until('an empty form', () => document.querySelector('#explained').childNodes.length === 0);
    });
    check((await page.$('img, b')) === null, `${tab.name}: a name became markup`);
}

/** Checks that are needed only once. */
async function testOnce(tab) {
    const { page } = tab;
    await tab.visit();
    // A new service appears in the list.
    const file = join(options.manifests, 'new.yaml');
    await page.click('#clear');
    await tab.fill('#search', 'brand-new');
    await tab.has('no such service', '#count', '0 services of');
    writeFileSync(
        file,
        '{apiVersion: v1, kind: Service, metadata: {name: brand-new, namespace: shop}, spec: {type: LoadBalancer, clusterIP: 10.1.0.77,\n' +
            'ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.77}]}}}\n',
    );
    await tab.has('a new service', '#list', 'brand-new.shop');
    rmSync(file);
    await tab.has('no such service', '#count', '0 services of');
    await page.click('#clear');
    // The colour scheme can be chosen, and the choice survives a reload.
    const background = () => page.$eval('body', node => getComputedStyle(node).backgroundColor);
    const before = await background();
    await page.select('#theme', 'dark');
    check((await background()) !== before, `the background is ${before} with dark colours`);
    await page.reload();
    check((await background()) !== before, 'the choice of colours is lost after a reload');
    await page.select('#theme', '');
    check((await background()) === before, 'the colours of the system are back');
    // A hidden page sends no requests. It sends one as soon as it is visible again.
    const setVisibility = state =>
        page.evaluate(state => {
            Object.defineProperty(document, 'visibilityState', { value: state, configurable: true });
            document.dispatchEvent(new Event('visibilitychange'));
        }, state);
    let requests = 0;
    page.on('request', () => {
        requests += 1;
    });
    const sleep = time => new Promise(done => setTimeout(done, time));
    await setVisibility('hidden');
    // Requests in progress may cause one more. (`waitForNetworkIdle` would also wait for those that the
    // reload aborted, which never end.)
    for (let [turn, before] = [0, -1]; requests !== before && turn < 20; turn += 1) {
        before = requests;
        await sleep(500);
    }
    requests = 0;
    await sleep(2500);
    check(requests === 0, `a hidden page sent ${requests} requests`);
    const request = page.waitForRequest(request => request.url().includes('/status'));
    await Promise.all([request, setVisibility('visible')]).catch(error => {
        throw new Error(`a page sends no request when it is visible again (${error.message})`);
    });
    // Links move the focus to the title of a section.
    await page.click('nav a[data-section="history"]');
    check((await page.evaluate(() => document.activeElement.id)) === 'history-title', 'a link leads to the history');
    tab.checkErrors('single checks');
}

/** The server stops and starts again. */
async function testOutage(tabs) {
    for (const tab of tabs) await tab.visit();
    process.kill(options.server, 'SIGTERM');
    for (const tab of tabs) {
        tab.expected = /ERR_CONNECTION_(REFUSED|RESET|CLOSED)|ERR_EMPTY_RESPONSE|ERR_SOCKET_NOT_CONNECTED|status of 503/;
    }
    for (const tab of tabs) {
        await tab.page.bringToFront();
        await tab.has('the outage', '#offline', 'unreachable since');
        await tab.has('the age of the data', '#offline', ' old.');
        await tab.has('the lost connection', '#live', 'Unreachable');
        check((await tab.page.$$eval('#cluster-table tbody tr', rows => rows.length)) === 3, `${tab.name}: the last data stays`);
        await tab.inspect('an outage');
        await tab.page.evaluate(() => scrollTo(0, 0));
        await tab.picture(`offline-${tab.window.width < 640 ? 'phone' : 'wide'}-${tab.window.scheme}`);
    }
    const successor = spawn(options.signpost, ['serve', '--config', options.config], { stdio: 'ignore' });
    try {
        for (const tab of tabs) {
            await tab.page.bringToFront();
            await tab.has('the connection again', '#live', 'Live');
            await tab.until('the end of the outage message', () => document.querySelector('#offline').childNodes.length === 0);
            await tab.has('three synced clusters again', '#facts', '3 of 3 synced');
            tab.expected = null;
            tab.checkErrors('after the outage');
        }
    } finally {
        successor.kill();
    }
}

/** Tests the checks: they must find deliberate errors. */
async function testChecks(tab) {
    await tab.page.bringToFront();
    await tab.page.evaluate(() => {
        document.querySelector('main').insertAdjacentHTML('beforeend', '<p style="color: red"></p><img src="data:," ><input>');
    });
    const found = (await tab.violations()).map(violation => violation.id);
    check(found.includes('image-alt') && found.includes('label'), `the accessibility checker missed deliberate errors: ${found}`);
    check(
        tab.errors.some(text => text.startsWith('policy: style-src')),
        `the policy allowed an inline style: ${tab.errors}`,
    );
}

let failed = null;
try {
    const tabs = [];
    for (const window of WINDOWS) {
        const tab = await Tab.open(browser, window);
        tabs.push(tab);
        await testWindow(tab, tabs.length === 1, tabs.length === 1 || tabs.length === WINDOWS.length);
        log(`${tab.name}: done`);
    }
    for (const [step, all] of Object.entries(times)) {
        const text = all.map(({ elapsed, cpu }) => `${Math.round(elapsed)} ms (CPU ${Math.round(cpu)} ms)`);
        log(`${step} with ${options.plain} services: ${text.join(', ')}`);
        const longest = Math.max(...all.map(({ cpu }) => cpu));
        check(longest > 0 && longest < MAX_CPU_TIME, `${step}: ${longest} ms of CPU time, the limit is ${MAX_CPU_TIME}`);
    }
    await testOnce(tabs[0]);
    await testOutage(tabs);
    await testChecks(tabs[0]);
    log('all done');
} catch (error) {
    failed = error;
}
await browser.close();
if (failed) {
    console.log(`FAILED: ${failed.message}`);
    process.exitCode = 1;
}
