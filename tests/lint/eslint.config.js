// ESLint's recommended rules, for scripts that Node.js runs and for the modules of the web console.
// Packages are found through NODE_PATH.
'use strict';

const js = require('@eslint/js');
const globals = require('globals');

const PAGE = 'src/console/page/*.js';

module.exports = [
  js.configs.recommended,
  { files: [PAGE], languageOptions: { globals: globals.browser } },
  { ignores: [PAGE], languageOptions: { globals: globals.node } },
  { ignores: [PAGE, '**/*.mjs'], languageOptions: { sourceType: 'commonjs' } },
];
