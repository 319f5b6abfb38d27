"""Runs a command until it has succeeded COUNT times: python run_copies.py MASTERS COUNT COMMAND"""

import sys

from tepui_scheduler import Offers, Resources, Session, Subscribed, Update, framework, task

masters, count, command = sys.argv[1], int(sys.argv[2]), sys.argv[3]
waiting, stated, finished = count, 0, 0

with Session(masters, framework("run-copies")) as session:
    for event in session:
        if isinstance(event, Subscribed):
            print(f"subscribed at {event.master} as {event.framework_id}")
            stated = 0
        elif isinstance(event, Offers):
            print(f"offers: {len(event.offers)}")
            for offer in event.offers:
                free, tasks = Resources(offer), []
                while waiting and (resources := free.take(cpus=0.1, mem=32)):
                    tasks.append(task("copy", command, resources))
                    waiting -= 1
                session.launch(offer, tasks, refuse_seconds=0 if waiting else 5)
        elif isinstance(event, Update) and event.terminal:
            if event.state == "TASK_FINISHED":
                finished += 1
                print(f"finished {finished} of {count}")
            else:
                waiting += 1
                print(f"retrying after {event.state}: {event.status.message}")
        if finished >= count:
            session.teardown()
        elif stated != waiting:
            session.request({"cpus": 0.1, "mem": 32, "pending": waiting, "wants_nodes": True})
            stated = waiting
