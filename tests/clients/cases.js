// Runs cases and prints one line for each: `ok NAME` or `FAIL NAME: why`.
// A script registers functions with test('name', ...) and ends with run('client').
'use strict';

const cases = [];

exports.test = (name, check) => cases.push([name, check]);

/** Runs every case, then exits: 1 if one failed. */
exports.run = async (client) => {
  let failed = 0;
  for (const [name, check] of cases) {
    try {
      await check();
      console.log(`ok ${client} ${name}`);
    } catch (error) {
      failed = 1;
      // Some libraries reject with objects that are no errors.
      const why = error?.message ?? JSON.stringify(error);
      console.log(`FAIL ${client} ${name}: ${String(why).replace(/\s+/g, ' ')}`);
    }
  }
  process.exit(failed);
};
