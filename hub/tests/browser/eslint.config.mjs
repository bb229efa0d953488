// Lints all JavaScript of the repository. Paths are relative to its root, where `npm run lint` runs ESLint.
import js from '@eslint/js';
import globals from 'globals';

const markup = '/^(innerHTML|outerHTML|insertAdjacentHTML|setHTMLUnsafe|createContextualFragment)$/';

export default [
  { ignores: ['**/target/', 'docs/book/'] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: ['error', 'smart'],
      'no-eval': 'error',
      'no-implied-eval': 'error',
      'no-var': 'error',
      'no-restricted-syntax': [
        'error',
        { selector: `MemberExpression[property.name=${markup}]`, message: "Users' text stays text: use textContent." },
      ],
    },
  },
  { files: ['hub/tests/browser/*.mjs'], languageOptions: { globals: globals.node } },
  // The viewer's files are joined into one script, so each uses names that the others define.
  {
    files: ['crates/history/page/*.js'],
    languageOptions: { sourceType: 'script' },
    rules: { 'no-undef': 'off', 'no-unused-vars': ['error', { vars: 'local' }], 'no-redeclare': 'off' },
  },
];
