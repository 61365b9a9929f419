// An admin invites one user with the dialog's defaults, and one with the cluster's name and the cloud.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

const { NODE: node, KEY: key, OLLAMAMAX_SHOTS: shots } = process.env
const byName = 'http://ollamamax.local:11435'
const browser = await launch('--no-proxy-server')
/** @type {string[]} */
const problems = []

try {
  const page = await browser.newPage({ viewport: { width: 390, height: 844 } })
  const click = (/** @type {string} */ name) => page.getByRole('button', { name, exact: true }).click()
  watch(page, problems)
  await page.goto(node + '/ui/#/access')
  await page.getByLabel('Your key').fill(key)
  await click('Sign in')

  await click('Invite a user')
  await page.getByLabel('Name', { exact: true }).fill('ann')
  await click('Invite')
  await expect(page.locator('.made code')).toContainText(node + '/ui/invite#omx_')
  await expect(page.locator('[data-key="user ann"]')).toContainText('no cloud models')

  await click('Invite a user')
  await page.getByLabel('Name', { exact: true }).fill('bob')
  await page.getByLabel('Address in the link').selectOption(byName)
  await page.getByLabel('Allow Ollama’s cloud').check()
  await expect(page.locator('.same code')).toHaveText('ollamamax invite bob --allow-cloud --address ' + byName)
  if (shots) await page.screenshot({ path: shots + '/invitation-address.png' })
  await expectNoFlaws(page, 'the invitation dialog', 'dialog, .scroll, #nav')
  await click('Invite')
  await expect(page.locator('.made code')).toContainText(byName + '/ui/invite#omx_')
  await expect(page.locator('[data-key="user bob"]')).not.toContainText('no cloud models')
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
