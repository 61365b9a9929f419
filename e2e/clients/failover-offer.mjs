// Accepts the Overview's offer of failover, but not for the model private. studio has story and private, and tower has coder.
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
  await expect(dialog.getByRole('status')).toHaveText('The copies take 3.1 MB on the disk of studio, and 6.3 MB on the disk of tower.')

  await dialog.getByRole('checkbox', { name: 'private' }).uncheck()
  await expect(dialog.getByRole('status')).toHaveText('The copies take 3.1 MB on the disk of studio, and 2.1 MB on the disk of tower.')
  await expect(dialog.getByText('ollamamax failover --except private')).toBeVisible()
  await checkLooks(page, 'overview-offer-dialog', 'dialog, dialog .scroll', { wide: 1280 })

  await dialog.getByRole('button', { name: 'Copy selected' }).click()
  await expect(page.getByText('Copying 2 models.')).toBeVisible()

  // Only the model that was left out is offered again.
  await expect(offer).toHaveText('Copy 4.2 MB for failover…')
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
