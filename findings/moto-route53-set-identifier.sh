#!/bin/bash
# moto 5.2.7, a stand-in for AWS in tests, deletes too much in Route 53: the deletion of one weighted record set also
# removes the sets of other names that have the same SetIdentifier.
#
# Route 53 identifies a set by its name, type and identifier together. A tool that uses one identifier per cluster, as
# ExternalDNS does, therefore seems to lose records when it is tested against moto.
#
# Output seen:
#   expected: ['b.example.com.']
#   actual:   []
#
# This script needs Python 3 with venv. It fails if the behaviour changes.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet moto==5.2.7 boto3==1.45.8

"$work/bin/python" - <<'PYTHON'
import boto3
import moto

with moto.mock_aws():
    route53 = boto3.client("route53", region_name="us-east-1")
    zone = route53.create_hosted_zone(Name="example.com", CallerReference="1")["HostedZone"]["Id"]

    def change(action, name):
        records = {"Name": name, "Type": "A", "SetIdentifier": "berlin", "Weight": 1, "TTL": 30}
        records["ResourceRecords"] = [{"Value": "192.0.2.1"}]
        batch = {"Changes": [{"Action": action, "ResourceRecordSet": records}]}
        route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch=batch)

    def names():
        sets = route53.list_resource_record_sets(HostedZoneId=zone)["ResourceRecordSets"]
        return [records["Name"] for records in sets if records["Type"] == "A"]

    change("CREATE", "a.example.com.")
    change("CREATE", "b.example.com.")
    assert names() == ["a.example.com.", "b.example.com."]
    change("DELETE", "a.example.com.")
    print("expected: ['b.example.com.']")
    print("actual:  ", names())
    assert names() == []
PYTHON
