// Prints the join command and the snippets for clients, as the owner of a node sees them. It checks both in each layout.
import assert from 'node:assert/strict'
import { launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

const { LINK: link, STATE: state, OLLAMAMAX_SHOTS: shots } = process.env
const browser = await launch('--no-proxy-server')

try {
  const page = await browser.newPage()
  const problems = []
  watch(page, problems)

  /** @param {string} view */
  const check = async (view) => {
    for (const [colorScheme, width] of [['dark', 390], ['light', 1280]]) {
      await page.emulateMedia({ colorScheme })
      await page.setViewportSize({ width, height: 900 })
      await expectNoFlaws(page, `${view}, ${colorScheme}`)
      if (shots) await page.screenshot({ path: `${shots}/${state}-${view}-${colorScheme}.png`, fullPage: true })
    }
  }

  await page.goto(link)
  await page.locator('.join').getByRole('button', { name: 'Copy' }).click()
  await page.locator('.join code', { hasText: 'sudo' }).waitFor()
  const join = await page.locator('.join').innerText()
  await check('overview')

  await page.locator('#nav').getByRole('link', { name: 'Access' }).click()
  await page.getByText('Open WebUI', { exact: true }).waitFor()
  for (const summary of await page.locator('.programs summary').all()) await summary.click()
  await check('access')
  const section = await page.locator('.programs').innerText()
  assert.deepEqual(problems, [])
  console.log(JSON.stringify({ join, section }))
} finally {
  await browser.close()
}
