// npm's clients wait for a slow engine. field_waiting_test.go says what the words in the prompts do.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import Anthropic from '@anthropic-ai/sdk'
import { Ollama } from 'ollama'
import OpenAI from 'openai'

const url = process.env.NODE_URL
const ollama = new Ollama({ host: url })
const openai = new OpenAI({ baseURL: `${url}/v1`, apiKey: 'none', maxRetries: 0 })
const anthropic = new Anthropic({ baseURL: url, apiKey: 'none', maxRetries: 0 })
const greedy = { temperature: 0 }

/** @param {string} content */
const user = (content) => [{ role: 'user', content }]

/**
 * check tries one way to stream an answer. All checks begin at once, because each takes a minute.
 * @param {string} name
 * @param {(model: string, prompt: string) => Promise<string>} ask returns the answer's text
 */
function check(name, ask) {
  const began = Date.now()
  const outcome = Promise.all([
    ask('m', 'Hello'),
    ask('m', 'SLOW'),
    ask('m', 'PAUSE'),
    ask('busy', 'Hello').then((text) => [text, Date.now() - began]),
    assert.rejects(ask('m', 'FAIL'), /out of memory \(status 500\)/),
  ])
  outcome.catch(() => {}) // the test reports it
  test(name, async () => {
    const [quick, slow, paused, [queued, waited]] = await outcome
    assert.ok(quick && queued && waited > 30_000, `${quick}, and after ${waited} ms ${queued}`)
    assert.deepEqual([slow, paused], [quick, quick])
  })
}

/**
 * join returns the text of a stream.
 * @template T
 * @param {Promise<AsyncIterable<T>>} stream
 * @param {(record: T) => string} textOf
 */
async function join(stream, textOf) {
  let text = ''
  for await (const record of await stream) text += textOf(record)
  return text
}

check('ollama: chat', (model, prompt) =>
  join(ollama.chat({ model, messages: user(prompt), stream: true, options: greedy }), (r) => r.message.content))

check('ollama: generate', (model, prompt) => join(ollama.generate({ model, prompt, stream: true, options: greedy }), (r) => r.response))

check('openai: chat', (model, prompt) => openai.chat.completions.stream({ model, messages: user(prompt), ...greedy }).finalContent())

check('openai: completion', (model, prompt) =>
  join(openai.completions.create({ model, prompt, stream: true, ...greedy }), (r) => r.choices[0].text))

check('openai: response', (model, input) => join(openai.responses.create({ model, input, stream: true, ...greedy }), (r) => r.delta ?? ''))

check('openai: response, the helper', async (model, input) =>
  (await openai.responses.stream({ model, input, ...greedy }).finalResponse()).output[0].content[0].text)

check('anthropic: message', (model, prompt) => anthropic.messages.stream({ model, messages: user(prompt), max_tokens: 64, ...greedy }).finalText())
