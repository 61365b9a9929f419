/** How many milliseconds a script waits for anything. It only ends a test that has failed: `make figures` judges speed. */
export const patience = 180_000
