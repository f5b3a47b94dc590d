#!/bin/sh
# Replaces the pods that differ from the template in the StatefulSet quorate, without taking the
# majority of any store. You can interrupt it and run it again. See docs/operations/kubernetes.md.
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

# Such a pod counts for no majority, but the disruption budget may refuse to evict it. The
# status alone is no proof, since a kubelet that restarts may probe a running container again.
is_down() {
  started=$(get "pod/$1" '.status.containerStatuses[?(@.name=="quorate")].started') &&
    [ "$started" != true ] && ! k exec "$1" -- /quorate version >/dev/null 2>&1
}

# Prints the path of the API server's URL, by which a gateway such as Rancher chooses the cluster.
# kubectl create --raw drops that path, and kubectl config view ignores --server and --cluster.
server_path() {
  server= cluster= previous=
  for option in $options; do
    case $previous=$option in
      -s=* | --server=*) server=$option ;;
      --cluster=*) cluster=$option ;;
      *=-s?* | *=--server=*) server=$option ;; # sed removes the option's name with the host
      *=--cluster=*) cluster=${option#*=} ;;
    esac
    previous=$option
  done
  if [ -n "$server" ]; then
    echo "$server"
  elif [ -n "$cluster" ]; then
    k config view -o "jsonpath={.clusters[?(@.name==\"$cluster\")].cluster.server}"
  else # inside a pod there is no context, and no path
    k config view --minify -o 'jsonpath={.clusters[0].cluster.server}' 2>/dev/null
  fi | sed 's|^[^/]*//||; s|^[^/]*||; s|/*$||'
}

# Unlike a deletion, an eviction obeys the disruption budget, which it shares with kubectl drain.
evict() {
  echo '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'"$1"'"}}' |
    k create --raw "$prefix/api/v1/namespaces/$namespace/pods/$1/eviction" -f - >/dev/null
}

set=statefulset/quorate
label=.metadata.labels.controller-revision-hash
namespace=$(get $set .metadata.namespace)
prefix=$(server_path)
await $set .status.observedGeneration "$(get $set .metadata.generation)"
revision=$(get $set .status.updateRevision)
replicas=$(get $set .spec.replicas)
pods=$(seq -f quorate-%g $((replicas - 1)) -1 0)

left=$pods replaced=
while [ -n "$left" ]; do
  round=$left left=
  for pod in $round; do
    if [ "$(get "pod/$pod" $label)" = "$revision" ]; then
      continue
    elif others_are_healthy "$pod" && evict "$pod"; then
      echo "$pod is being replaced; waiting until all pods are ready"
      await "pod/$pod" $label "$revision"
      await $set .status.availableReplicas "$replicas"
      replaced=yes
    elif is_down "$pod" && k delete pod "$pod" >/dev/null; then
      echo "$pod was down, and is being replaced"
      await "pod/$pod" $label "$revision"
      replaced=yes
    else
      echo "$pod has to wait for the other pods"
      left="$left $pod"
    fi
  done
  [ -n "$left" ] || break
  if [ -z "$replaced" ] && ready=$(get $set .status.readyReplicas) && [ "${ready:-0}" = 0 ]; then
    echo "no pod is ready, so none can be evicted. If the pods are starting, run this script again." >&2
    echo "If they need the new template to get ready: kubectl ${options:+$options }delete pod$left" >&2
    exit 1
  fi
  sleep 1
done
echo "waiting until all pods are ready"
await $set .status.availableReplicas "$replicas"
echo "all pods are up to date"
