//! Something is created or changed: by form, or as JSON or YAML, whichever way the same definition.

import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { usePlace } from './address';
import { Refused, type Fault } from './api';
import { written, type Definition } from './definition';
import type { Draft } from './fields';
import { parseDefinition } from './parse';
import { Head } from './parts';
import { hindrance } from './who';

export interface EditorProps {
  title: string;
  /** On the button that sends it: `Save changes`. */
  verb: string;
  first: Definition;
  /** Where nothing else leads. */
  back: string;
  /** What a text has to be like: `{"id": "/group/name", ...}` */
  example: string;
  /** Without it the definition is edited only as text. */
  form?: ((draft: Draft) => ComponentChildren) | undefined;
  /** Above the buttons, whichever way it is edited. There is no definition while the text has mistakes. */
  beside?(definition: Definition | undefined): ComponentChildren;
  /** What is meant by what was written. */
  tidy?(definition: Definition): Definition;
  /** What it would do. Without it there is no button for that. */
  preview?(definition: Definition): Promise<ComponentChildren>;
  /** Sends it, and leads away. */
  send(definition: Definition): Promise<void>;
}

export function Editor({ title, verb, first, back, example, form, beside, tidy = (it) => it, preview, send }: EditorProps) {
  const { query, change: go } = usePlace();
  const isText = !form || query.as === 'json';
  const [value, setValue] = useState(first);
  // Several fields may change before the next drawing: each goes on from what the last one has left.
  const latest = useRef(first);
  const put = (it: Definition) => {
    latest.current = it;
    setValue(it);
  };
  const [text, setText] = useState(() => written(first));
  const [problem, setProblem] = useState('');
  const [faults, setFaults] = useState<Fault[]>([]);
  const [tried, setTried] = useState<ComponentChildren>();
  const [isWorking, setWorking] = useState(false);
  const draft: Draft = {
    get value() {
      return latest.current;
    },
    put,
    faults,
  };
  const why = hindrance('change');
  const box = useRef<HTMLFormElement>(null);
  // To the first field that is wrong, wherever it is.
  useEffect(() => {
    if (faults.length > 0) box.current!.querySelector<HTMLElement>('[aria-invalid=true]')?.focus();
  }, [faults]);

  const fail = (reason: unknown) => {
    setProblem(reason instanceof Error ? reason.message : String(reason));
    setFaults(reason instanceof Refused ? reason.faults : []);
  };
  const found = isText ? parseDefinition(text, example) : value;
  /** The definition as it stands, whichever way it is edited. */
  const current = (): Definition | undefined => {
    const now = isText ? found : latest.current;
    if (typeof now !== 'string') return tidy(now);
    fail(now);
    return undefined;
  };
  const show = (asText: boolean) => {
    if (asText === isText) return;
    const now = current();
    if (!now) return;
    setProblem('');
    put(now);
    setText(written(now));
    go({ as: asText ? 'json' : undefined });
  };
  const work = async (deed: (definition: Definition) => Promise<void>) => {
    setProblem('');
    setFaults([]);
    setTried(undefined);
    const definition = current();
    if (!definition) return;
    setWorking(true);
    try {
      await deed(definition);
    } catch (reason) {
      fail(reason);
    } finally {
      setWorking(false);
    }
  };
  return (
    <form
      ref={box}
      class="page editor"
      noValidate
      onSubmit={(event) => {
        event.preventDefault();
        void work(send);
      }}
    >
      <Head title={title}>
        {form && (
          <span class="quick" role="group" aria-label="Editor mode">
            <button type="button" aria-pressed={!isText} onClick={() => show(false)}>
              Form
            </button>
            <button type="button" aria-pressed={isText} onClick={() => show(true)}>
              JSON or YAML
            </button>
          </span>
        )}
      </Head>
      {isText ? (
        <label class="field">
          <span>JSON or YAML definition</span>
          <textarea class="json" name="json" rows={Math.min(40, Math.max(16, text.split('\n').length + 1))} spellcheck={false} value={text} onInput={(event) => setText(event.currentTarget.value)} />
        </label>
      ) : (
        form(draft)
      )}
      <div class="send">
        {beside?.(typeof found === 'string' ? undefined : found)}
        {problem && (
          <p class="problem" role="alert">
            {problem}
          </p>
        )}
        {tried && (
          <section aria-label="Preview" class="block">
            <h2>Planned changes</h2>
            {tried}
          </section>
        )}
        <div class="buttons">
          <button type="submit" class="main" disabled={isWorking || why !== undefined} title={why}>
            {verb}
          </button>
          {preview && (
            <button type="button" disabled={isWorking} onClick={() => void work(async (it) => setTried(await preview(it)))}>
              Preview
            </button>
          )}
          <a class="button" href={back}>
            Cancel
          </a>
        </div>
      </div>
    </form>
  );
}
