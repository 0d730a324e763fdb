<script setup lang="ts">
import { connect } from 'quorate/client';

const { data } = await useFetch('/api/visits');
const latest = ref(data.value?.visits);
const visit = () => fetch('/api/visit', { method: 'POST' });
const controller = new AbortController();

onMounted(async () => {
  const options = {
    key: 'public/visits',
    from: (data.value?.revision ?? 0) + 1,
    signal: controller.signal,
  };
  for await (const { events } of connect('/kv', { strict: true }).watch(options))
    for (const event of events) if (event.type === 'put') latest.value = event.item.text();
});
onUnmounted(() => controller.abort());
</script>

<template>
  <p>Visits: <output>{{ latest }}</output></p>
  <button type="button" @click="visit">Add one</button>
</template>
