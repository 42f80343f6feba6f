import GAIAFleet

await FleetService.run("export") { settings, logger in
    let definitions = [
        JobDefinition(Export.self) { try await $0.run(in: $1) },
        JobDefinition(RemindPage.self) { try await $0.run(in: $1) },
    ]
    return [try Worker(settings, definitions: definitions, logger: logger)]
}
