// Accepts an invitation as a person does, in a real browser, and prints the key that the page shows.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'

const { LINK: link, PICTURE: picture } = process.env
const browser = await launch()
try {
  let page = await browser.newPage({ viewport: { width: 390, height: 844 } })
  const problems = []
  page.on('console', (message) => message.type() === 'error' && problems.push(message.text()))
  page.on('pageerror', (error) => problems.push(error.message))

  for (let visit = 0; visit < 2; visit++) { // a messenger looks first
    await page.goto('about:blank')
    await page.goto(link)
  }
  await page.route('**/accept', (route) => route.fetch().then(() => route.abort()), { times: 1 }) // the first answer is lost
  await page.getByRole('button', { name: 'Get my API key' }).click()
  await page.getByText('The node is not responding').waitFor()
  assert.equal(problems.splice(0).length, 1, 'the lost answer')
  await page.getByRole('button', { name: 'Get my API key' }).click()
  await page.getByRole('heading', { name: 'Welcome' }).waitFor()
  const key = await page.locator('#key').textContent()
  await page.getByText('Use other apps', { exact: true }).click()
  await page.getByText('Every program on your computer').click()
  for (const command of ['ollamamax connect', 'sudo ollamamax install --connect']) {
    await page.getByText(`${command} ${link.split('/ui/')[0]} --token ${key}`, { exact: true }).waitFor()
  }
  if (picture) await page.screenshot({ path: picture, fullPage: true })
  await page.reload()
  await expect(page.locator('#key')).toHaveText(key)
  assert.deepEqual(problems, [])
  await page.close()
  page = await browser.newPage() // somebody else
  await page.goto(link)
  await page.getByRole('button', { name: 'Get my API key' }).click()
  await page.getByText('has already been used').waitFor()
  console.log(key)
} finally {
  await browser.close()
}
