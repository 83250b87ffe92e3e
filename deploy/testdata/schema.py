"""Checks the manifests on the standard input against the schema of Kubernetes, without a cluster.

The models of Kubernetes' Python client are generated from its OpenAPI schema.
"""
import re
import sys

import yaml
from kubernetes import client

SCALARS = {"str": (str,), "int": (int,), "bool": (bool,), "object": (str, int)}
VERSIONS = {"Service": "v1", "Job": "batch/v1", "StatefulSet": "apps/v1", "DaemonSet": "apps/v1", "PodDisruptionBudget": "policy/v1"}


def problems(value, kind, path):
    if type(value) not in SCALARS.get(kind, (list,) if kind.startswith("list[") else (dict,)):
        yield f"{path}: not of type {kind}"
    elif inner := re.fullmatch(r"(?:list\[|dict[(\[]str, )(.*)[)\]]", kind):
        for key, item in enumerate(value) if isinstance(value, list) else value.items():
            yield from problems(item, inner[1], f"{path}[{key}]")
    elif kind not in SCALARS:
        model = getattr(client, kind)
        names = {key: name for name, key in model.attribute_map.items()}
        for key, item in value.items():
            if key in names:
                yield from problems(item, model.openapi_types[names[key]], f"{path}.{key}")
            else:
                yield f"{path}.{key}: unknown field"
        try:
            model(**{name: value.get(key) for key, name in names.items()})
        except ValueError as missing:
            yield f"{path}: {missing}"


for document in yaml.safe_load_all(sys.stdin):
    name = f"{document['kind']}/{document['metadata']['name']}"
    if document["apiVersion"] != VERSIONS[document["kind"]]:
        print(f"{name}: wrong apiVersion")
    for problem in problems(document, "V1" + document["kind"], name):
        print(problem)
