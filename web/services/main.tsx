//! The services UI on the scheduler's own port.

import { start } from '../kit/app';
import { server } from '../kit/connection';
import { ConsoleLink } from './master';
import section from './section';

server.name = 'scheduler';
section.feed.follow();
start({ name: 'Tepui services', help: [], status: <ConsoleLink />, ...section });
