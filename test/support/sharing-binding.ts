/** Makes a test's `fetch` pass for a Worker's service binding, through which concurrent calls share a request. */
export const sharingBinding = <Fetch>(fetch: Fetch) => ({ fetch, [Symbol.toStringTag]: 'Fetcher' });
