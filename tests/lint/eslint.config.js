// ESLint's recommended rules, for scripts that Node.js runs. Modules are found through NODE_PATH.
'use strict';

const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
  { ignores: ['**/*.mjs'], languageOptions: { sourceType: 'commonjs' } },
];
