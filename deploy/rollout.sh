#!/bin/sh
# Replaces the pods that differ from the template in the StatefulSet quorate, without taking the
# majority of any store. You can interrupt it and run it again. See docs/kubernetes.md.
#
# Usage: sh rollout.sh [options for kubectl, such as --namespace shop]
set -eu
options=$*

k() { kubectl $options "$@"; }
get() { k get "$1" -o "jsonpath={$2}"; }
await() { until [ "$(get "$1" "$2")" = "$3" ]; do sleep 1; done; }

# The readiness probe does not tell this: it passes while a pod has damaged replicas.
others_are_healthy() {
  for other in $pods; do
    [ "$other" = "$1" ] || k exec "$other" -- /quorate health >/dev/null || return 1
  done
}

# Unlike a deletion, an eviction obeys the disruption budget, which it shares with kubectl drain.
evict() {
  echo '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'"$1"'"}}' |
    k create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - >/dev/null
}

set=statefulset/quorate
label=.metadata.labels.controller-revision-hash
namespace=$(get $set .metadata.namespace)
await $set .status.observedGeneration "$(get $set .metadata.generation)"
revision=$(get $set .status.updateRevision)
replicas=$(get $set .spec.replicas)
pods=$(seq -f quorate-%g $((replicas - 1)) -1 0)

left=$pods
while [ -n "$left" ]; do
  round=$left left=
  for pod in $round; do
    if [ "$(get "pod/$pod" $label)" = "$revision" ]; then
      continue
    elif others_are_healthy "$pod" && evict "$pod"; then
      echo "$pod is being replaced; waiting until all pods are ready"
      await "pod/$pod" $label "$revision"
      await $set .status.availableReplicas "$replicas"
    else
      echo "$pod has to wait for the other pods"
      left="$left $pod"
    fi
  done
  [ -z "$left" ] || sleep 1
done
await $set .status.availableReplicas "$replicas"
echo "all pods are up to date"
