// Pulls a model whose download fails after it has begun, and expects the reason in the Models view.
import assert from 'node:assert/strict'
import { launch } from './browser.mjs'
import { expectNoFlaws, hideDoctorsFindings, watch } from './checks.mjs'

const { LINK: start, OLLAMAMAX_SHOTS: shots } = process.env
const browser = await launch()
const page = await browser.newPage({ viewport: { width: 390, height: 900 }, colorScheme: 'dark' }), problems = []
watch(page, problems)

try {
  await hideDoctorsFindings(page)
  await page.goto(start)
  await page.getByRole('link', { name: 'Pull a model' }).click()
  await page.getByRole('button', { name: 'Pull a model' }).click()
  await page.getByLabel('Pull a model').fill('broken')
  await page.getByRole('button', { name: 'Pull', exact: true }).click()
  await page.getByRole('alert').getByText(/The pull of broken\S* has failed\. .*does not match/).waitFor()
  if (shots) await page.screenshot({ path: `${shots}/failed-pull.png` })
  await expectNoFlaws(page, 'failed pull')
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
