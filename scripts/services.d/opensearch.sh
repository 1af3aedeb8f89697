# Single-node OpenSearch without authentication. Sourced by scripts/services.
product=opensearch
version="${OPENSEARCH_VERSION:-2.19.6}"
group=org.opensearch.distribution.integ-test-zip
first_port=19201
settings=""
# shellcheck source=/dev/null
source "$scripts/services.d/elasticsearch.sh"
