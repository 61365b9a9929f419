// Accepts the Overview's offer of failover. studio has the model story, and tower has coder.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

const browser = await launch()
const page = await browser.newPage()
const problems = []

try {
  watch(page, problems)
  await page.goto(process.env.LINK)
  const offer = page.getByRole('button', { name: /^Copy [\d.]+ [kMG]B for failover…$/ })
  await expect(offer).toBeVisible()
  await checkLooks(page, 'overview-offer', 'main')

  await offer.click()
  const dialog = page.locator('dialog[open]')
  await expect(dialog.getByRole('row', { name: /story studio to tower/ })).toBeVisible()
  await expect(dialog.getByRole('row', { name: /coder tower to studio/ })).toBeVisible()
  await checkLooks(page, 'overview-offer-dialog', 'dialog')

  await dialog.getByRole('button', { name: /^Copy [\d.]+ [kMG]B$/ }).click()
  await expect(page.getByText('Copying 2 models.')).toBeVisible()
  await expect(offer).toHaveCount(0)
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
