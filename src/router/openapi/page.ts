/** `/docs`: the OpenAPI document as a single HTML page, without scripts or other files. */
import type { OpenApi, Operation, Parameter } from './document.ts';

const style = `
:root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif; }
body { max-width: 60rem; margin: 2rem auto; padding: 0 1rem; }
h2 { margin-top: 2.5rem; }
details { border-top: 1px solid #8884; padding: .4rem 0; }
summary { cursor: pointer; }
code, pre { font: .9em ui-monospace, monospace; }
pre { overflow-x: auto; padding: .8rem; background: #8881; border-radius: .3rem; }
summary b { display: inline-block; min-width: 4.5rem; }
table { border-collapse: collapse; }
td, th { text-align: left; vertical-align: top; padding: .2rem 1rem .2rem 0; }
`;

export function pageOf({ info, paths }: OpenApi): string {
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ method, path, operation })),
  );
  const groups = [...Map.groupBy(operations, ({ operation }) => operation.tags[0] ?? '')];
  const links = groups.map(([tag]) => `<a href="#${escaped(tag)}">${escaped(tag)}</a>`);
  const parts = groups.map(
    ([tag, members]) =>
      `<h2 id="${escaped(tag)}">${escaped(tag)}</h2>${members.map(sectionOf).join('')}`,
  );
  return `<!doctype html><html lang="en"><meta charset="utf-8">
<meta name="viewport" content="width=device-width"><title>${escaped(info.title)} API</title>
<style>${style}</style>
<h1>${escaped(info.title)} API</h1>
<p>${marked(info.description)} Also available as <a href="openapi.json">openapi.json</a>.</p>
<p>${links.join(' · ')}</p>
${parts.join('\n')}</html>`;
}

interface Section {
  readonly method: string;
  readonly path: string;
  readonly operation: Operation;
}

function sectionOf({ method, path, operation }: Section): string {
  const { summary, description = '', parameters, requestBody, responses } = operation;
  const samples = operation['x-codeSamples'].map(({ source }) => `<pre>${escaped(source)}</pre>`);
  const responseSections = Object.entries(responses).map(
    ([status, response]) =>
      `<p><b>${status}</b> ${escaped(String(response.description))}</p>${contentOf(response.content)}${contentOf(response['x-otherContent'])}`,
  );
  return `<details><summary><b>${method.toUpperCase()}</b> <code>${escaped(path)}</code> ${escaped(summary)}</summary>
<p>${marked(description)}</p>${samples.join('')}${parameters.length > 0 ? tableOf(parameters) : ''}
${requestBody ? `<h4>Body</h4>${contentOf(requestBody.content)}` : ''}
<h4>Responses</h4>${responseSections.join('')}</details>`;
}

function tableOf(parameters: readonly Parameter[]): string {
  const rows = parameters.map(({ name, in: location, description, schema }) => {
    const { type = '', enum: values } = schema as { type?: string; enum?: readonly string[] };
    const kind = values?.join(', ') ?? type;
    return `<tr><td><code>${escaped(name)}</code><td>${location}<td>${escaped(kind)}<td>${marked(description)}`;
  });
  return `<table><tr><th>Name<th>In<th>Value<th>Description${rows.join('')}</table>`;
}

function contentOf(content: unknown): string {
  return Object.entries((content ?? {}) as Record<string, { schema?: object }>)
    .map(([type, { schema }]) => {
      const text = schema ? `<pre>${escaped(JSON.stringify(schema, null, 2))}</pre>` : '';
      return `<p><code>${escaped(type)}</code></p>${text}`;
    })
    .join('');
}

function escaped(text: string): string {
  const names: Readonly<Record<string, string>> = { '&': 'amp', '<': 'lt', '>': 'gt', '"': 'quot' };
  return text.replace(/[&<>"]/g, (char) => `&${names[char]};`);
}

/** Escapes HTML, and renders text between backquotes as code. */
function marked(text: string): string {
  return escaped(text).replace(/`([^`]*)`/g, '<code>$1</code>');
}
