// Looks at every view on a phone and on a wide screen, in both themes, and uses what only a phone has.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

const { LINK: link, OLLAMAMAX_SHOTS: shots } = process.env
const phone = { width: 390, height: 844 }, wide = { width: 1280, height: 800 }
const browser = await launch('--no-proxy-server')
const page = await browser.newPage({ viewport: wide })
/** @type {string[]} */
const problems = []

/** Each view, and a part that shows that it is complete. */
const views = [
  ['', '.gains'], ['nodes', '.links'], ['nodes/studio', '[role=switch]'], ['nodes/studio/logs', '.log-controls'], ['models', '.aliases'],
  ['models/story%3Alatest', '.facts'], ['requests', '.charts'], ['faults', '.lanes'], ['chat', '.holders b'], ['access', '.programs'],
  ['settings', '[role=switch]'],
]

/** @param {string} name */
const button = (name) => page.getByRole('button', { name, exact: true })

/** @type {(view: string, part: string) => Promise<void>} */
async function open(view, part) {
  await page.evaluate((view) => { location.hash = '#/' + view }, view)
  await page.locator(`main.v-${view.split('/')[0] || 'overview'} ${part}`).first().waitFor()
}

/** Runs in the page. @returns {string[]} */
const underlinedButtons = () => [...document.querySelectorAll('button, .button')]
  .filter((e) => getComputedStyle(e).textDecorationLine !== 'none').map((e) => 'underlined: ' + e.textContent)

async function everyView() {
  for (const [view, part] of views) {
    await open(view, part)
    for (const [colorScheme, size] of [['light', phone], ['dark', phone], ['dark', wide], ['light', wide]]) {
      await page.emulateMedia({ colorScheme })
      await page.setViewportSize(size)

      const name = `${view.replaceAll('/', '-') || 'overview'}-${size.width}-${colorScheme}`
      if (shots) await page.screenshot({ path: `${shots}/${name}.png`, fullPage: true })
      await expectNoFlaws(page, name)
      await expect.poll(() => page.evaluate(underlinedButtons), name).toEqual([])
    }
  }
}

async function whatComesFirst() {
  await open('nodes', '.nodes')
  await expect(page.locator('.nodes .acts').first().getByRole('button')).toHaveText(['Reserve…', 'Drain'])

  await open('nodes/studio', '.about')
  await page.locator('h1', { hasText: /^studio is idle\.$/ }).waitFor()
  await expect(page.locator('.node-head .row > *')).toHaveText(['Reserve…', 'Drain', 'Logs'])
  await expect(page.locator('main h2').last()).toHaveText('Settings')

  await open('access', '.programs')
  await expect(page.locator('main h2').first()).toHaveText('Connect a client')

  await open('requests', '.charts ~ .found')
  await open('chat', '.holders b')
  await page.locator('.holders', { hasText: /^story runs on \w+ and \w+\. If one fails, the other takes over\.$/ }).waitFor()
}

async function theDarkThemeOutlinesWhatWouldVanish() {
  await page.emulateMedia({ colorScheme: 'dark' })
  await page.setViewportSize(phone)
  await open('', '.tank')

  const edge = await page.evaluate(() => {
    const sample = document.body.appendChild(document.createElement('input')), { borderColor } = getComputedStyle(sample)
    sample.remove()
    return borderColor
  })
  for (const area of ['#nav [aria-current] .icon', '.tank']) {
    const outline = () => page.locator(area).first().evaluate((e) => getComputedStyle(e).boxShadow)
    await expect.poll(outline, `the outline of ${area}`).toContain(edge)
  }
}

async function pullingOnAPhone() {
  const form = page.locator('form.pull')
  await open('models', '.matrix')
  await button('Check for updates').waitFor()
  const top = async () => (await page.locator('.matrix').boundingBox())?.y
  await expect.poll(top, 'want the table in the first third of the screen').toBeLessThan(phone.height / 3)
  await expect(form, 'the pull form is shown before it is opened').toBeHidden()

  await button('Pull a model').click()
  await page.getByLabel('Pull a model').fill('absent')
  await button('Pull').click()
  await form.getByText('Could not pull absent').waitFor()
  if (shots) await page.screenshot({ path: `${shots}/pull-form.png` })
  await expectNoFlaws(page, 'pull form')

  await button('Check fit').click()
  await form.waitFor({ state: 'hidden' })
  await page.locator('.fit').waitFor()
}

async function signingOutOfAPhonesChat() {
  await open('chat', '.say-it')
  await button('More').click()
  if (shots) await page.screenshot({ path: `${shots}/more.png` })
  await expectNoFlaws(page, 'more')
  await Promise.all([page.waitForEvent('load'), button('Sign out').click()])
  await open('access', '.programs')
  await page.getByText('You are not signed in.').waitFor()
}

try {
  watch(page, problems)
  await page.goto(link)
  await button('Sign out').waitFor()
  await (await fetch(new URL('/api/generate', link), { method: 'POST', body: '{"model":"story","prompt":"Hello"}' })).text()

  for (const step of [everyView, whatComesFirst, theDarkThemeOutlinesWhatWouldVanish, pullingOnAPhone, signingOutOfAPhonesChat]) await step()
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(problems, await page.locator('body').innerText())
  throw problem
} finally {
  await browser.close()
}
