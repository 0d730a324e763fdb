/** Renders one page of the documentation. Its Markdown becomes elements, never an HTML string. */
import type { MarkedToken, Token, Tokens } from 'marked';
import type { ComponentChildren, JSX } from 'preact';
import { hrefOf, route } from '../core/route.ts';
import { Example } from '../shared/example.tsx';
import type { Chapter } from './book.ts';
import './chapter.css';

interface ChapterProps {
  readonly chapter: Chapter;
  readonly next: Chapter | undefined;
}

export function ChapterPage({ chapter, next }: ChapterProps): JSX.Element {
  const blocks = chapter.sections.flatMap(({ id, tokens }) =>
    tokens.map((token) => ({ id, token })),
  );
  const linksToNext = blocks.some(({ token }) => token.raw.startsWith('Next: '));
  return (
    <main class="page ref-chapter">
      {blocks.map(({ id, token }, at) => (
        <Block key={at} token={token as MarkedToken} name={chapter.name} anchor={id} />
      ))}
      {next && !linksToNext && (
        <p class="ref-next">
          Next: <Link to={`${next.name}.md`}>{next.title}</Link>
        </p>
      )}
    </main>
  );
}

interface TokenProps {
  readonly token: MarkedToken;
  /** The chapter's name, which links within the chapter omit. */
  readonly name: string;
}

function Block({
  token,
  name,
  anchor,
}: TokenProps & { readonly anchor?: string }): JSX.Element | null {
  switch (token.type) {
    case 'heading': {
      const Heading = `h${token.depth}` as 'h1';
      return (
        <Heading id={anchor || undefined}>
          <Inline tokens={token.tokens} name={name} />
        </Heading>
      );
    }
    case 'paragraph':
      return (
        <p>
          <Inline tokens={token.tokens} name={name} />
        </p>
      );
    case 'code':
      return <Example>{token.text}</Example>;
    case 'blockquote':
      return (
        <blockquote>
          <Blocks tokens={token.tokens} name={name} />
        </blockquote>
      );
    case 'list': {
      const List = token.ordered ? 'ol' : 'ul';
      return (
        <List>
          {token.items.map((item, at) => (
            <li key={at}>
              <Blocks tokens={item.tokens} name={name} />
            </li>
          ))}
        </List>
      );
    }
    case 'table':
      return <Table token={token} name={name} />;
    case 'text':
      return <Inline tokens={token.tokens ?? [token]} name={name} />;
    case 'space':
      return null;
    default:
      return <p>{token.raw}</p>;
  }
}

interface TokensProps {
  readonly tokens: readonly Token[];
  readonly name: string;
}

const Blocks = ({ tokens, name }: TokensProps): JSX.Element => (
  <>
    {tokens.map((token, at) => (
      <Block key={at} token={token as MarkedToken} name={name} />
    ))}
  </>
);

function Table({ token, name }: { readonly token: Tokens.Table; readonly name: string }) {
  const hasHeads = token.header.some(({ text }) => text !== '');
  return (
    <div class="ref-wide">
      <table>
        {hasHeads && (
          <thead>
            <tr>
              {token.header.map(({ text, tokens }, at) =>
                text ? (
                  <th key={at}>
                    <Inline tokens={tokens} name={name} />
                  </th>
                ) : (
                  <td key={at} />
                ),
              )}
            </tr>
          </thead>
        )}
        <tbody>
          {token.rows.map((row, at) => (
            <tr key={at}>
              {row.map(({ tokens }, column) => (
                <td key={column}>
                  <Inline tokens={tokens} name={name} />
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

const Inline = ({ tokens, name }: TokensProps): JSX.Element => (
  <>
    {tokens.map((token, at) => (
      <Span key={at} token={token as MarkedToken} name={name} />
    ))}
  </>
);

function Span({ token, name }: TokenProps): JSX.Element {
  switch (token.type) {
    case 'codespan':
      return <code>{token.text}</code>;
    case 'strong':
      return (
        <b>
          <Inline tokens={token.tokens} name={name} />
        </b>
      );
    case 'em':
      return (
        <em>
          <Inline tokens={token.tokens} name={name} />
        </em>
      );
    case 'link':
      // A bare URL stays plain text, because it may point to the reader's own machine.
      if (token.href === token.text && token.href.startsWith('http')) return <>{token.text}</>;
      if (!isServed(token.href)) return <FileLink token={token} name={name} />;
      return (
        <Link to={token.href.startsWith('#') ? `${name}.md${token.href}` : token.href}>
          <Inline tokens={token.tokens} name={name} />
        </Link>
      );
    case 'escape':
    case 'text':
      return <>{token.text}</>;
    default:
      return <>{token.raw}</>;
  }
}

const isServed = (href: string) =>
  /^(#|https?:|[\w-]+\.md(#|$))/.test(href) && !href.startsWith('README.md');

/** Only the manual's pages are served, so a link to another file shows its path in the repository. */
function FileLink({ token, name }: { readonly token: Tokens.Link; readonly name: string }) {
  const path = new URL(token.href, 'file:///docs/').pathname.slice(1);
  if (token.text.replaceAll('`', '') === path) return <code>{path}</code>;
  return (
    <>
      <Inline tokens={token.tokens} name={name} /> (<code>{path}</code>)
    </>
  );
}

function Link({ to, children }: { readonly to: string; readonly children: ComponentChildren }) {
  const [, page, path = ''] = /^([\w-]+)\.md(?:#(.+))?$/.exec(to) ?? [];
  if (page) return <a href={hrefOf({ ...route.value, page, path, options: {} })}>{children}</a>;
  return (
    <a href={to} rel="noreferrer" target="_blank">
      {children}
    </a>
  );
}
