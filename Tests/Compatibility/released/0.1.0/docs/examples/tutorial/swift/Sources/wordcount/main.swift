import GAIAFleet

await FleetService.run("wordcount") { settings, logger in
    [try Worker(settings, definitions: [count, plan, total], logger: logger)]
}
