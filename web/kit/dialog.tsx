//! Questions before something is done. What cannot be taken back wants the name typed; Cancel has the focus.

import { signal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Command } from './small';
import { hindrance, who, type Guarded } from './who';

export interface Question {
  /** As a question: `Drain a7?` */
  title: string;
  /** On the button: `Drain`. */
  verb: string;
  /** What will happen, and what can be chosen. */
  children?: ComponentChildren;
  /** Nothing ends by it. */
  isHarmless?: boolean;
  /** Has to be typed before. */
  typed?: string;
  /** On the button that does nothing, where `Cancel` would say too little. */
  dismiss?: string;
  /** What does the same in a terminal, or nothing; may depend on what was chosen. */
  command?: () => string;
  act(): Promise<unknown>;
  /** What is said when it was done. */
  done: string;
}

const asked = signal<Question | undefined>(undefined);
/** What was done last, for a short while. */
const told = signal('');

export function askBefore(question: Question): void {
  asked.value = question;
}

/** Says something for a few seconds, to screen readers too. */
export function say(text: string): void {
  told.value = text;
  setTimeout(() => told.value === text && (told.value = ''), 8000);
}

export function Modal({ title, onClose, children }: { title: string; onClose(): void; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  // Before the next key is pressed, which is meant for what is in it. Closing gives the focus back.
  useLayoutEffect(() => {
    const element = dialog.current!;
    element.showModal();
    return () => element.close();
  }, []);
  // A dialog reports its closing a frame later, when the key that opens the next one may have been pressed.
  // `cancel` reports Escape at once.
  const closed = () => dialog.current?.isConnected && onClose();
  return (
    <dialog ref={dialog} aria-label={title} onCancel={onClose} onClose={closed} onClick={(event) => event.target === dialog.current && onClose()}>
      <div class="inside">
        <h2>{title}</h2>
        {children}
      </div>
    </dialog>
  );
}

function Ask({ question }: { question: Question }) {
  const [text, setText] = useState('');
  const [problem, setProblem] = useState('');
  const [isBusy, setBusy] = useState(false);
  const close = () => (asked.value = undefined);
  const act = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      await question.act();
      close();
      say(question.done);
    } catch (reason) {
      setProblem(reason instanceof Error ? reason.message : String(reason));
    } finally {
      setBusy(false);
    }
  };
  const cluster = who.value.cluster;
  const command = question.command?.();
  return (
    <Modal title={question.title} onClose={close}>
      <form onSubmit={act}>
        {cluster && (
          <p class="muted">
            Cluster <strong>{cluster}</strong>
          </p>
        )}
        {question.children}
        {question.typed && (
          <label class="field">
            <span>
              Type <code>{question.typed}</code> to confirm
            </span>
            <input value={text} onInput={(event) => setText(event.currentTarget.value)} spellcheck={false} autocomplete="off" />
          </label>
        )}
        {command && <Command text={command} />}
        {problem && (
          <p class="problem" role="alert">
            {problem}
          </p>
        )}
        <div class="buttons">
          <button type="button" autofocus onClick={close}>
            {question.dismiss ?? 'Cancel'}
          </button>
          <button type="submit" class={question.isHarmless ? 'main' : 'danger'} disabled={isBusy || (question.typed !== undefined && text !== question.typed)}>
            {question.verb}
          </button>
        </div>
      </form>
    </Modal>
  );
}

/** Where questions and messages appear; once a page. */
export function Dialogs() {
  return (
    <>
      {asked.value && <Ask question={asked.value} />}
      <div class="told" role="status">
        {told.value}
      </div>
    </>
  );
}

interface ActProps {
  /** The action of the access rules. */
  needs: string;
  /** What it is to people: `kill tasks`. */
  deed?: string;
  /** What it is done to, where that decides. */
  to?: Guarded;
  /** It destroys or kills something. */
  isDanger?: boolean;
  question: () => Question;
  children: ComponentChildren;
}

/** A button for something that not everybody may do. */
export function Act({ needs, deed, to, isDanger, question, children }: ActProps) {
  const why = hindrance(needs, deed, to);
  return (
    <button type="button" class={isDanger ? 'danger' : undefined} disabled={why !== undefined} title={why} onClick={() => askBefore(question())}>
      {children}
      {why && <span class="unseen">: {why}</span>}
    </button>
  );
}
