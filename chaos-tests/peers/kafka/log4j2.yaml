# Brokers and tools log to standard error; the system property log.level sets how much.
Configuration:
  Appenders:
    Console: {name: stderr, target: SYSTEM_ERR, PatternLayout: {pattern: "[%d] %p %m (%c)%n"}}
  Loggers:
    Root: {level: "${sys:log.level}", AppenderRef: [{ref: stderr}]}
