"""A group name may contain a percent sign, as the namespaced names of RocketMQ 4 do."""
from common import NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer

GROUP = f"shop%{NAME}"

provision(f"topic {NAME} NORMAL 4", f"group {GROUP}")
start_producer().send(message("hello"))
check(f"group {GROUP}", ["hello"], outcome(lambda: drain(start_consumer(group=GROUP))))
finish()
