// Checks and helpers that the browser scripts share.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { assertAbsent, expect } from './browser.mjs'

/** @typedef {import('playwright-core').Page} Page */

const axe = readFileSync('node_modules/axe-core/axe.min.js', 'utf8')

/**
 * Adds to problems whatever shows that a page's script has failed, or that a text was run as one.
 * @type {(page: Page, problems: string[]) => void}
 */
export function watch(page, problems) {
  page.on('pageerror', (error) => problems.push(error.stack))
  page.on('dialog', (dialog) => { problems.push('a text was run as a script'); dialog.dismiss() })
  page.on('console', (m) => m.text().includes('Content Security Policy') && problems.push(m.text()))
}

/**
 * Keeps findings about the test's own machine, such as a nearly full disk, from replacing the Overview's advice.
 * @type {(page: Page) => Promise<unknown>}
 */
export const hideDoctorsFindings = (page) => page.route('**/api/v1/doctor', (route) => route.fulfill({ json: { findings: [] } }))

/**
 * Returns what axe finds, and what is too wide of the page and of the elements of a selector.
 * @type {(page: Page, selector: string) => Promise<string[]>}
 */
async function flaws(page, selector) {
  if (!await page.evaluate('!!window.axe')) await page.evaluate(axe)
  return page.evaluate(async (selector) => {
    const runOnly = ['wcag2a', 'wcag2aa', 'wcag21aa', 'wcag22aa', 'best-practice']
    const { violations } = await window.axe.run(document, { runOnly, resultTypes: ['violations'] })
    const boxes = [document.scrollingElement, ...document.querySelectorAll(selector)]
    return [
      ...violations.map((v) => `${v.id}: ${v.nodes.slice(0, 3).map((n) => `${n.target} ${n.failureSummary}`)}`),
      ...boxes.filter((box) => box.scrollWidth > box.clientWidth).map((box) => 'too wide: ' + box.outerHTML.slice(0, 60)),
    ]
  }, selector)
}

/**
 * Waits until a page has no flaws. An image that a text has become, and a value that was printed by mistake, fail at once.
 * @type {(page: Page, name: string, selector?: string) => Promise<void>}
 */
export async function expectNoFlaws(page, name, selector = 'html') {
  await expect.poll(async () => {
    const found = await flaws(page, selector)
    await assertAbsent(page.locator('main img, dialog img'), `${name}: a text has become an image`)

    const text = await page.locator('body').innerText()
    // eslint-disable-next-line ollamamax/no-single-read -- this holds at every moment, also while a view waits for its data
    assert.doesNotMatch(text, /\[object \w+\]|\bundefined\b|\bNaN\b/, `${name}: a value was printed by mistake in: ${text}`)
    return found
  }, name).toEqual([])
}

/**
 * Asserts that a page has no flaws on a phone in dark colours, and wide in light ones. With OLLAMAMAX_SHOTS=DIR it saves both.
 * @type {(page: Page, name: string, selector: string, widths?: {phone?: number, wide?: number}) => Promise<void>}
 */
export async function checkLooks(page, name, selector, { phone = 390, wide = 1440 } = {}) {
  const shots = process.env.OLLAMAMAX_SHOTS
  for (const [colorScheme, width] of [['dark', phone], ['light', wide]]) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 900 })
    if (shots) await page.screenshot({ path: `${shots}/${name}-${width}.png`, fullPage: !await page.getByRole('dialog').count() })
    await expectNoFlaws(page, `${name} at ${width}`, selector)
  }
}

/**
 * Calls update again and again, with a pause in milliseconds, until the page closes a mocked WebSocket.
 * Playwright relays each message as a command to the page. At a fixed rate they would pile up in front of the test's own commands on a
 * busy machine, so each update waits until the page has taken the last one.
 * @type {(page: Page, socket: import('playwright-core').WebSocketRoute, pause: number, update: () => void) => Promise<void>}
 */
export async function keepUpdating(page, socket, pause, update) {
  let open = true
  const stop = () => { open = false }
  socket.onClose(stop)

  while (open) {
    await page.evaluate(() => new Promise(requestAnimationFrame)).catch(stop)
    await sleep(pause)
    if (open) update()
  }
}
