import { readFileSync } from 'node:fs';
import js from '@eslint/js';
import globals from 'globals';
import noSingleRead from './no-single-read.mjs';

const unchecked = readFileSync('tools/javascript/unchecked.txt', 'utf8').trim().split('\n');

export default [
  { ...js.configs.recommended, ignores: unchecked },
  { files: ['internal/page/**'], languageOptions: { globals: globals.browser } },
  {
    files: ['e2e/**'],
    languageOptions: { globals: { ...globals.node, ...globals.browser } },
    linterOptions: { reportUnusedDisableDirectives: 'error' }, // so the lint fails if the rule stops seeing its exceptions
    plugins: { ollamamax: { rules: { 'no-single-read': noSingleRead } } },
    rules: { 'ollamamax/no-single-read': 'error' },
  },
];
