# Even with its usage reports off, Ray asks the metadata services of clouds unless this file exists.
echo 'provider: {type: local}' >"$HOME/ray_bootstrap_config.yaml"
# It also finds its own address by the route to a public name server.
mkdir site
cat >site/sitecustomize.py <<'END'
import ray._private.services
ray._private.services.node_ip_address_from_perspective = lambda address=None: "127.0.0.1"
END
export PYTHONPATH=$PWD/site RAY_USAGE_STATS_ENABLED=0 RAY_OVERRIDE_RESOURCES='{"CPU": 1}'
sed 's|RAY_TMPDIR: /tmp|RAY_TMPDIR: /var/lib|' recipe.yaml >ray.yaml
cat >tune.py <<'END'
import os, time, ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy
ray.init()
while len(ray.nodes()) < 2:
    time.sleep(0.2)

@ray.remote
def describe():
    return os.environ["MUSTER_ROLE"], os.environ.get("RANK")

for node in ray.nodes():
    there = describe.options(scheduling_strategy=NodeAffinitySchedulingStrategy(node["NodeID"], soft=False))
    print(*ray.get(there.remote()), file=open("results", "a"))
END
. ./recipe.sh
results 'head None' 'worker None'
