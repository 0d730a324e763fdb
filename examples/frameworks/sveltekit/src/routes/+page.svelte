<script lang="ts">
import { connect } from 'quorate/client';
import { onMount } from 'svelte';

let { data } = $props();
let latest = $state<string>();

onMount(() => {
  const controller = new AbortController();
  const options = { key: 'public/visits', from: data.revision + 1, signal: controller.signal };
  (async () => {
    for await (const { events } of connect('/kv', { strict: true }).watch(options))
      for (const event of events) if (event.type === 'put') latest = event.item.text();
  })();
  return () => controller.abort();
});
</script>

<p>Visits: <output>{latest ?? data.visits}</output></p>
<button type="button" onclick={() => fetch('/api/visit', { method: 'POST' })}>Add one</button>
