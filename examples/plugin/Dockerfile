ARG BERTH=berth-server:0.13.0
ARG BASE=docker.io/library/python:3.13-slim-bookworm

# Berth's image has no pip, so the plugin is installed in another stage.
FROM ${BASE} AS build
COPY pyproject.toml berth_maintenance.py /src/
RUN python3 -m venv /build && /build/bin/pip install --no-cache-dir --no-deps --target /plugins /src

FROM ${BERTH}
COPY --from=build /plugins /opt/plugins
ENV PYTHONPATH=/opt/plugins
