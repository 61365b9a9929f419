// @ts-check
// Lets the official SDKs accumulate the streams on standard input, and prints what they understood. It uses no network.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const require = createRequire(`${process.env.OLLAMAMAX_CLIENTS}/`);
const { OpenAI } = require("openai");
const { Anthropic } = require("@anthropic-ai/sdk");

/** @typedef {{ID: string, Name: string, Arguments: object}} Call */
/** @typedef {{Text?: string, Calls?: Call[], Output?: number, Error?: string}} Meaning */

/** @type {(list: any[], type: string) => any[]} */
const ofType = (list, type) => list.filter((one) => one.type === type);

/** @type {Record<string, (options: object) => Promise<Meaning>>} */
const readers = {
  "/v1/chat/completions": async (options) => {
    const answer = await new OpenAI(options).chat.completions.stream({ model: "m", messages: [] }).finalChatCompletion();
    /** @type {{content: string | null, tool_calls?: any[]}} */
    const message = answer.choices[0].message;
    const Calls = (message.tool_calls ?? []).map((c) => ({ ID: c.id, Name: c.function.name, Arguments: JSON.parse(c.function.arguments) }));
    return { Text: message.content ?? "", Calls, Output: answer.usage?.completion_tokens };
  },
  "/v1/responses": async (options) => {
    const answer = await new OpenAI(options).responses.stream({ model: "m", input: "" }).finalResponse();
    if (answer.error) throw new Error(answer.error.message);
    const Text = ofType(answer.output, "message").map((m) => m.content[0].text).join("");
    const Calls = ofType(answer.output, "function_call").map((c) => ({ ID: c.call_id, Name: c.name, Arguments: JSON.parse(c.arguments) }));
    return { Text, Calls, Output: answer.usage?.output_tokens };
  },
  "/v1/messages": async (options) => {
    const answer = await new Anthropic(options).messages.stream({ model: "m", max_tokens: 1, messages: [] }).finalMessage();
    const Calls = ofType(answer.content, "tool_use").map((c) => ({ ID: c.id, Name: c.name, Arguments: c.input }));
    return { Text: ofType(answer.content, "text").map((b) => b.text).join(""), Calls, Output: answer.usage.output_tokens };
  },
};

/** @type {Meaning[]} */
const all = [];
for (const { Route, Stream } of JSON.parse(readFileSync(0, "utf8"))) {
  const fetch = async () => new Response(Stream, { headers: { "Content-Type": "text/event-stream" } });
  const options = { apiKey: "none", baseURL: "http://127.0.0.1", fetch, maxRetries: 0 };
  all.push(await readers[Route](options).catch((error) => ({ Error: String(error) })));
}
console.log(JSON.stringify(all));
