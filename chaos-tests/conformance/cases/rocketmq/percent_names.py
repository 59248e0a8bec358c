"""A group's name may have a percent sign, as the namespaces of RocketMQ 4 have left behind."""
from common import NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer

GROUP = f"shop%{NAME}"

provision(f"topic {NAME} NORMAL 4", f"group {GROUP}")
start_producer().send(message("hello"))
check(f"group {GROUP}", ["hello"], outcome(lambda: drain(start_consumer(group=GROUP))))
finish()
