# Prepares the servers and the tokens. It runs with each install, upgrade and rollback, and can be repeated.
# templates/migration.yaml appends the calls for the values of a release, and sets `labels` and `annotations` to JSON objects.
#
# Secrets go from here straight to Kubernetes. So they are in no log, and not in Helm's history.
set -euo pipefail
shopt -s inherit_errexit

account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=$(<"$account/namespace")
host=$KUBERNETES_SERVICE_HOST
[[ $host != *:* ]] || host=[$host]

request() { # SECRET CURL-OPTION...
    curl --silent --show-error --max-time 60 --noproxy '*' --output /dev/null --cacert "$account/ca.crt" \
        --header @<(echo "Authorization: Bearer $(<"$account/token")") \
        "https://$host:$KUBERNETES_SERVICE_PORT/api/v1/namespaces/$namespace/secrets/$1" "${@:2}"
}

# Any other answer than "not found" ends the script, so that an error never replaces a token.
has_secret() { # SECRET
    local status
    status=$(request "$1" --write-out '%{http_code}') || exit
    [[ $status == 200 || $status == 404 ]] || { echo "cannot read the Secret $1: Kubernetes answers $status" >&2; exit 1; }
    [[ $status == 200 ]]
}

store() { # SECRET VALUE
    local metadata="{name: $1, labels: $labels, annotations: $annotations}"
    request "$1?fieldManager=gaia-fleet&force=true" --fail --request PATCH --header 'Content-Type: application/apply-patch+yaml' \
        --data-binary @- <<<"{apiVersion: v1, kind: Secret, metadata: $metadata, stringData: {token: '$2'}}"
    echo "the Secret $1 has a new token"
}

update_metadata() { # SECRET
    request "$1" --fail --request PATCH --header 'Content-Type: application/merge-patch+json' \
        --data-binary "{\"metadata\": {\"labels\": $labels, \"annotations\": $annotations}}"
}

# A token has the name of its Secret, with the namespace in front. It gets a new secret only if one of the two is missing.
token() { # SECRET OPTION-OF-TOKEN-ADD...
    local name=$namespace.$1 tokens secret
    tokens=$(gaia token list --json)
    if [[ $tokens != *"\"$name\""* ]]; then
        # If the script ends before it has stored the new secret, the next run must not keep the old one.
        if has_secret "$1"; then request "$1" --fail --request DELETE; fi
        secret=$(gaia token add "$name" "${@:2}")
    elif has_secret "$1"; then
        return 0
    else
        secret=$(gaia token rotate "$name")
    fi
    store "$1" "$secret"
}

worker_token() { # SECRET OPTION-OF-TOKEN-ADD...
    token "$@"
    gaia token set "$namespace.$1" "${@:2}"
}

metrics_token() { # SECRET
    local secret
    secret=$(head --bytes 33 /dev/urandom | base64)
    has_secret "$1" || store "$1" "$secret"
}

gaia migrate
gaia topology apply
