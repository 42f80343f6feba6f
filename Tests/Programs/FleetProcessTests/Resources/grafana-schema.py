"""Checks dashboards against Grafana's published schema.

    grafana-schema.py DASHBOARD.json...

The schema comes from the package `grafana-foundation-sdk`, which Grafana generates from its own definitions: classes with a type
for each field. An unknown field or a value of the wrong type is an error, and is printed with its path.
"""
import enum
import json
import sys
import types
import typing

from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models import common, dashboard, prometheus, stat, timeseries


# Fields that the schema does not have because they belong to the data source. For Prometheus, this is an annotation's title.
OF_DATA_SOURCES = {("AnnotationQuery", "titleFormat")}


class Check:
    def __init__(self):
        self.flaws = []
        self.values = 0

    def whole(self, schema, data, place):
        """Checks that `data`, which is parsed JSON, matches a class of the schema."""
        if not isinstance(data, dict):
            self.flaws.append(f"{place}: {data!r} is not of type {schema.__name__}")
            return
        kept = json.loads(json.dumps(schema.from_json(data), cls=JSONEncoder))
        for name in sorted(data.keys() - kept.keys()):
            if (schema.__name__, name) not in OF_DATA_SOURCES:
                self.flaws.append(f"{place}: {schema.__name__} has no member {name!r}")
        hints = typing.get_type_hints(schema.__init__, vars(sys.modules[schema.__module__]))
        read = self.read_names(schema)
        for name, value in data.items():
            if name in read:
                self.value(hints[read[name]], value, f"{place}.{name}")

    @staticmethod
    def read_names(schema):
        """Maps the names in JSON to the parameters of a class. Finds them by what `to_json` writes for each parameter."""
        names = {}
        for parameter in typing.get_type_hints(schema.__init__, vars(sys.modules[schema.__module__])):
            if parameter == "return":
                continue
            marker = object()
            probe = schema()
            setattr(probe, parameter, marker)
            for name, value in probe.to_json().items():
                if value is marker:
                    names[name] = parameter
        return names

    def value(self, hint, value, place):
        self.values += 1
        kind = typing.get_origin(hint)
        if hint in (object, typing.Any):
            return
        if kind in (typing.Union, types.UnionType):
            trials = []
            for one in typing.get_args(hint):
                trial = Check()
                trial.value(one, value, place)
                if not trial.flaws:
                    self.values += trial.values
                    return
                trials.append(trial)
            # No type matches. Report the errors for the closest one.
            self.flaws += max(trials, key=lambda trial: trial.values).flaws
        elif hint is type(None):
            if value is not None:
                self.flaws.append(f"{place}: {value!r} is not null")
        elif kind is typing.Literal:
            if value not in typing.get_args(hint):
                self.flaws.append(f"{place}: {value!r} is none of {typing.get_args(hint)}")
        elif kind is list:
            if not isinstance(value, list):
                self.flaws.append(f"{place}: {value!r} is not a list")
                return
            for index, one in enumerate(value):
                self.value(typing.get_args(hint)[0], one, f"{place}[{index}]")
        elif kind is dict:
            if not isinstance(value, dict):
                self.flaws.append(f"{place}: {value!r} is not an object")
                return
            for name, one in value.items():
                self.value(typing.get_args(hint)[1], one, f"{place}.{name}")
        elif isinstance(hint, type) and issubclass(hint, enum.Enum):
            if value not in [one.value for one in hint]:
                self.flaws.append(f"{place}: {value!r} is none of {[one.value for one in hint]}")
        elif hint is float:
            if isinstance(value, bool) or not isinstance(value, (int, float)):
                self.flaws.append(f"{place}: {value!r} is not a number")
        elif hint in (int, str, bool):
            if type(value) is not hint:
                self.flaws.append(f"{place}: {value!r} is not of type {hint.__name__}")
        elif hint is dashboard.Panel:
            self.panel(value, place)
        elif hasattr(hint, "from_json"):
            self.whole(hint, value, place)
        elif hint.__name__ == "Dataquery":
            self.whole(prometheus.Dataquery, value, place)
        else:
            self.flaws.append(f"{place}: this script does not support the type {hint}")

    def panel(self, data, place):
        """Checks a panel, with the options and field settings that only its kind has."""
        self.whole(dashboard.Panel, data, place)
        kinds = {"stat": (stat.Options, None), "timeseries": (timeseries.Options, common.GraphFieldConfig)}
        if data["type"] not in kinds:
            self.flaws.append(f"{place}: this script does not support panels of type {data['type']!r}")
            return
        options, fields = kinds[data["type"]]
        self.whole(options, data["options"], f"{place}.options")
        custom = data["fieldConfig"]["defaults"].get("custom")
        if fields is not None:
            self.whole(fields, custom or {}, f"{place}.fieldConfig.defaults.custom")
        elif custom is not None:
            self.flaws.append(f"{place}: a panel of type {data['type']} has no field settings")


def main():
    register_default_plugins()
    check = Check()
    for path in sys.argv[1:]:
        with open(path, encoding="utf-8") as file:
            document = json.load(file)
        before = check.values
        check.whole(dashboard.Dashboard, document, path.rsplit("/", 1)[-1])
        print(f"{path.rsplit('/', 1)[-1]}: {check.values - before} values")
    for flaw in check.flaws:
        print(flaw)
    sys.exit(1 if check.flaws or not sys.argv[1:] else 0)


main()
