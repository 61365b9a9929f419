import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { files: ['internal/page/**'], languageOptions: { globals: globals.browser } },
  { files: ['e2e/**'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
