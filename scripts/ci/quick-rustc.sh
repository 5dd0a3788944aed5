#!/usr/bin/env bash
# Compiles without optimisation, for programs that run only for a short time. Cargo stores the results of each compiler and of
# each copy of the sources separately.
exec "$@" -C opt-level=0 -C codegen-units=16
