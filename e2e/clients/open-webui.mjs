// Chats in Open WebUI's own page, which declares its built-in tools with every prompt. The script prints the response on the page.
import { expect, launch } from './browser.mjs'

const { WEBUI: baseURL, URL: url, MODEL: model } = process.env
const browser = await launch()
const page = await browser.newPage({ baseURL })

// The first person who signs up is the administrator, and may change the connection. Later runs only sign in.
const account = { name: 'Admin', email: 'admin@example.com', password: 'only-for-this-test' }
await page.request.post('/api/v1/auths/signup', { data: account })
const { token } = await (await page.request.post('/api/v1/auths/signin', { data: account })).json()
const connection = { ENABLE_OLLAMA_API: true, OLLAMA_BASE_URLS: [url], OLLAMA_API_CONFIGS: {} }
await page.request.post('/ollama/config/update', { data: connection, failOnStatusCode: true })
await page.addInitScript((token) => { localStorage.token = token }, token)

try {
  // A new installation greets its administrator with the release notes.
  await page.addLocatorHandler(page.getByRole('button', { name: "Okay, Let's Go!" }), (button) => button.click())
  await page.goto(`/?model=${model}`)
  await page.locator('#chat-input').fill('What time is it?')
  await page.locator('#send-message-button').click()
  await page.getByRole('button', { name: 'Regenerate' }).first().waitFor()
  console.log(await page.locator('#response-content-container').innerText())
  // The chat's task goes on to ask the model for a title, tags and follow-up questions.
  await expect.poll(async () => (await (await page.request.get('/api/tasks', { failOnStatusCode: true })).json()).tasks).toEqual([])
} catch (error) {
  console.error(await page.locator('body').innerText())
  throw error
} finally {
  await browser.close()
}
