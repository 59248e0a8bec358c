"""A half message with CHECK_IMMUNITY_TIME_IN_SECONDS=60 is not checked for 60 s, and a check carries TRANSACTION_CHECK_TIMES.

One such message is committed after 20 s, and one is left open. The checker rolls back whatever is not committed yet.
"""
import time

from common import NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer
from rocketmq import TransactionChecker, TransactionResolution

IMMUNE = {"CHECK_IMMUNITY_TIME_IN_SECONDS": "60"}
first_checked_s, check_times, committed = {}, [], set()


class Checker(TransactionChecker):
    def check(self, half):
        body = half.body.decode()
        first_checked_s.setdefault(body, round(time.time() - started_at))
        if body == "plain":
            check_times.append(half.properties.get("TRANSACTION_CHECK_TIMES"))
        return TransactionResolution.COMMIT if body in committed else TransactionResolution.ROLLBACK


provision(f"topic {NAME} TRANSACTION 4", f"group {NAME}")
producer, consumer = start_producer(checker=Checker()), start_consumer()
started_at, slow = time.time(), producer.begin_transaction()
producer.send(message("plain"), producer.begin_transaction())
producer.send(message("open", IMMUNE), producer.begin_transaction())
producer.send(message("slow", IMMUNE), slow)
time.sleep(20)
committed.add("slow")
check("commit after 20 s", "accepted", outcome(lambda: slow.commit() and "accepted"))
check("delivered", ["slow"], drain(consumer))
while "open" not in first_checked_s and time.time() < started_at + 130:
    time.sleep(1)
check(f"the open one is first checked at 60 s or later (at {first_checked_s.get('open')} s)", True, first_checked_s.get("open", 0) >= 59)
check("TRANSACTION_CHECK_TIMES in the first check", ["1"], check_times[:1])
finish()
