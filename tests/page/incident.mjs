// Tests the status page during a failover, in a wide and a narrow window. The gateway of one cluster must have died in the last
// hour, and another cluster must serve one of its names. The server must have answered an A query for such a name.
//
// The only argument is JSON. Its keys `url`, `modules`, `chromium` and `pictures` are those of drive.mjs. Further keys:
//
//   cluster   name of the cluster with the dead gateway
//   instance  name of the instance (optional)

import { Tab, browser, check, options } from './browser.mjs';

const WINDOWS = [
    { scheme: 'light', width: 1280, height: 1100 },
    { scheme: 'dark', width: 360, height: 740 },
];
const WORST_FIRST = ['down', 'failed over', 'serving'];

async function testIncident(tab) {
    const { page } = tab;
    const own = `[data-key="${options.cluster}"]`;
    const exists = (what, selector) => tab.until(what, selector => document.querySelector(selector), selector);
    const texts = selector => page.$$eval(selector, nodes => nodes.map(node => node.innerText));
    await tab.visit();

    await exists('an instance', '#instance:not(:empty)');
    await tab.has('the name of the instance', '#instance', options.instance ?? '');
    await tab.until('a failover in the summary', () => /[1-9][\d,]* failed over/.test(document.querySelector('#facts').innerText));
    await tab.hasNot('no warning beside the addresses that are up', '#facts .state:not(.s-healthy)', ' up');

    await tab.has('the cluster with the dead gateway', `#cluster-table ${own} .state`, 'fail');
    check((await page.$(`#cluster-table ${own} .s-healthy`)) === null, `${tab.name}: the cluster with the dead gateway is green`);
    await tab.hasNot('no notes in the state column', '#cluster-table [data-head="State"]', 'Gateway API');

    await tab.has('a name that has failed over', '#list .head .s-failedOver', 'failed over');
    const states = await texts('#list .head .state');
    const ranks = states.map(state => WORST_FIRST.indexOf(state)).filter(rank => rank >= 0);
    check(String(ranks) === String([...ranks].sort()), `${tab.name}: the worst names are not first: ${states}`);

    await tab.has('the failover in the history', '#event-list li:has(.s-down)', options.cluster);
    await exists('the failover on the time axis', `#lanes ${own} .event.s-down`);
    await tab.until(
        'answers of another cluster in the plot',
        own => [...document.querySelectorAll(`#lanes > :not(${own}) .share`)].some(area => area.getBBox().height > 0),
        own,
    );
    await tab.inspect('a failover');
    await tab.picture(`failover-${tab.window.width < 640 ? 'phone' : 'wide'}-${tab.window.scheme}`);
    await page.close();
}

try {
    check(options.cluster, 'the option `cluster` is missing');
    for (const window of WINDOWS) await testIncident(await Tab.open(browser, window));
} finally {
    await browser.close();
}
