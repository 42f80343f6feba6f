import Digests
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import SchedulesCapability

/// The forms that enqueue a job or a copy of one, and that add or edit a schedule.
extension DashboardPages {
    /// A larger payload would not fit into a form. A copy or an edited schedule keeps it as it is.
    private static let editableBytesMax = 12_000

    private static func isEditable(_ payload: String) -> Bool {
        guard payload.utf8.count <= editableBytesMax, let json = try? RawJSON(payload) else { return false }
        // A name with half of a surrogate pair is read with a replacement character.
        return json.indented.utf8.count <= editableBytesMax
            && json.members?.contains { $0.name.contains("\u{FFFD}") } != true
    }

    /// A browser drops the line breaks in a field, so a form would change such an option unnoticed.
    private static func editable(_ options: [String: String]) throws -> [String: String] {
        for (name, value) in options where value.contains(where: \.isNewline) {
            throw PageError(
                "The option '\(name)' has a line break, which a form cannot keep. Use the command line or the API.")
        }
        return options
    }

    // MARK: Jobs

    func enqueuePage() async throws -> WebPage {
        let original = try await original()
        let title = original == nil ? "Enqueue a job" : "Run again as a copy"
        let kept = original.map { ["copy": $0.identity.description] } ?? [:]
        let name = self["type"].isEmpty ? original?.type ?? "" : self["type"]
        if let chooser = try await typeChooser("/enqueue", name, keeping: kept) {
            return WebPage(title: title, menu: "/jobs", content: "<header><h1>\(title)</h1></header>\(chooser)")
        }
        // The key is chosen now, so a form that is sent twice creates one job.
        var values = try Self.editable(original?.copiedOptions ?? [:])
        values["key"] = "\(original == nil ? "manual" : "copy")-\(String(UInt64.random(in: 0..<1 << 50), radix: 36))"
        let inputs: HTML = """
            \(try await payloadSection(name, original?.payload))\
            \(optionSection("Job", [.key, .subject, .delay], more: JobOption.ofJob, values))
            """
        let note: HTML? = original.map {
            .notice(
                .note,
                "The copy is a new job with a new key, so the effect of the original happens again. \(HTML.link(to: $0.identity))"
            )
        }
        let form = button("Enqueue", "enqueue", kept.merging(["type": name]) { $1 }, isPrimary: true, inputs: inputs)
        return WebPage(
            title: title, menu: "/jobs",
            content:
                "\(heading("\(title)", type: name, "/enqueue", keeping: kept))\(note ?? "")<div class='stacked'>\(form)</div>"
        )
    }

    /// The job to copy, if the request names one.
    private func original() async throws -> JobRecord? {
        if self["copy"].isEmpty { return nil }
        let record = try await record("copy")
        guard record.level == .whole else {
            throw PageError("To copy a job, you must be able to read its payload.", status: 403)
        }
        guard !record.areDetailsRemoved else {
            throw PageError("Retention has removed the payload of this job.", status: 410)
        }
        return record
    }

    func enqueue() async throws -> Action {
        let stored = self["keep"].isEmpty ? nil : try await original()?.payload
        let given = try await document([.key, .subject, .delay] + JobOption.ofJob, keeping: stored)
        let document = try await operations.checked(given)
        let job = document.job.identity.description
        return Action(
            target: job, question: "Enqueue this job of \(document.job.type)?",
            destination: address("/job", ["id": job])
        ) {
            try await operations.writeToLedger(document).status == .duplicate
                ? "The same job exists already, so nothing new runs." : "The job was enqueued."
        }
    }

    // MARK: Schedules

    func scheduleFormPage() async throws -> WebPage {
        let schedule = try await editedSchedule()
        let title = schedule == nil ? "Add a schedule" : "Edit a schedule"
        let text: HTML = schedule.map { "Edit \($0.name, max: 200)" } ?? "\(title)"
        let name = self["type"].isEmpty ? schedule?.type ?? "" : self["type"]
        let kept = schedule.map { ["name": $0.name] } ?? [:]
        if let chooser = try await typeChooser("/schedule-form", name, keeping: kept) {
            return WebPage(title: title, menu: "/schedules", content: "<header><h1>\(text)</h1></header>\(chooser)")
        }
        let values = try Self.editable(
            schedule?.formValues ?? ["catch_up": CronCatchUp.last.rawValue, "overlap": CronOverlap.allow.rawValue])
        let times = JobOption.html((schedule == nil ? [.scheduleName] : []) + JobOption.times, values)
        let inputs: HTML = """
            \(HTML.section("Schedule", times))\(try await payloadSection(name, schedule?.payload))\
            \(optionSection("Its jobs", [.subject], more: JobOption.ofSchedule, values))
            """
        let hidden = schedule.map { ["name": $0.name, "key": $0.name, "version": Self.version(of: $0)] } ?? [:]
        let form = button(
            schedule == nil ? "Add" : "Save", "set schedule", hidden.merging(["type": name]) { $1 }, isPrimary: true,
            inputs: inputs)
        return WebPage(
            title: title, menu: "/schedules",
            content: "\(heading(text, type: name, "/schedule-form", keeping: kept))<div class='stacked'>\(form)</div>")
    }

    /// Nil if the request is for a new schedule.
    private func editedSchedule() async throws -> CronRecord? {
        if self["name"].isEmpty { return nil }
        guard let schedule = try await store.schedule(named: self["name"]) else {
            throw PageError("There is no such schedule. It may have been removed.", status: 404)
        }
        // Otherwise the form would save a payload with "(hidden)" in it.
        guard access.level(of: schedule.type) == .whole else {
            throw PageError("To edit a schedule, you must be able to read its payload.", status: 403)
        }
        return schedule
    }

    /// A form names what it was made from, so that it does not undo what somebody else has changed since.
    private static func version(of schedule: CronRecord) -> String {
        Digest.sha256("\(schedule.formValues.sorted { $0.key < $1.key }) \(schedule.type) \(schedule.payload)")
    }

    func setSchedule() async throws -> Action {
        let stored = self["keep"].isEmpty ? nil : try await editedSchedule()?.payload
        let document = try await document(
            [.scheduleName, .subject] + JobOption.ofSchedule, times: JobOption.times, keeping: stored)
        guard let schedule = CronSchedule(try await operations.checked(document)) else {
            throw PageError("Fill in the times.")
        }
        let (name, version) = (schedule.job.key, fields["version"])
        var action = Action(
            SetSchedule(schedule), in: operations,
            question: version == nil
                ? "Add this schedule? Each tick creates a job."
                : "Change this schedule? Its next tick uses the new values.",
            destination: address("/schedules", ["name": name]))
        // Saving the same schedule changes nothing, and that is no conflict.
        action.unchanged = "The schedule is unchanged."
        action.check = { [check = action.check] change in
            try await check(&change)
            guard try await store.schedule(named: name).map(Self.version) == version else {
                throw PageError(
                    version == nil
                        ? "There is already a schedule with this name. Choose another name, or edit that one."
                        : "Somebody has changed or removed this schedule in the meantime. Open the form again.",
                    status: 409)
            }
        }
        return action
    }

    // MARK: What both forms have

    /// The first step of a form: it asks for the type.
    ///
    /// - Returns: nil if the request has a type that the fleet knows.
    private func typeChooser(_ path: String, _ type: String, keeping hidden: [String: String]) async throws -> HTML? {
        let known = try await store.knownTypes()
        var flaw: String?
        do { flaw = known.refusal(of: try JobType(validating: type), suggests: true)?.description } catch {
            flaw = "\(error)"
        }
        if flaw == nil, self["choose"].isEmpty { return nil }
        let names = known.types.sorted().filter { !access.internalTypes.contains($0) }
        let notice: HTML? = flaw.map { .notice(.warning, "\($0.withoutCommand.withCapital.withFullStop, max: 500)") }
        return """
            \(if: !type.isEmpty, notice ?? "")<section aria-label='Type'><form class='filters' action='\(path)'>\(HTML.hidden(hidden))\
            <label>Job type<input name='type' list='types' value='\(type)' placeholder='such as api.request.v1' required></label>\
            <button class='primary'>Continue</button><datalist id='types'>\(HTML.options(Array(names.prefix(300))))</datalist></form></section>
            """
    }

    private func heading(_ title: HTML, type: String, _ path: String, keeping hidden: [String: String]) -> HTML {
        let other = address(path, hidden.merging(["type": type, "choose": "yes"]) { $1 })
        return
            "<header><h1>\(title) <code>\(type)</code></h1><a class='button' href='\(other)'>Choose another type</a></header>"
    }

    /// Pull workers need not report their types, and then those have no schema.
    private func form(of name: String) async throws -> (form: SchemaForm, summary: String) {
        let type: JobType
        do { type = try JobType(validating: name) } catch {
            throw PageError("\(error)".withCapital.withFullStop, status: 404)
        }
        if let refusal = try await store.knownTypes().refusal(of: type, suggests: true) {
            throw PageError(refusal.description.withoutCommand.withCapital.withFullStop, status: 404)
        }
        let record = try await store.jobTypes().first { $0.type == type }
        return (try SchemaForm(record?.schema), record?.summary ?? "")
    }

    private func payloadSection(_ type: String, _ payload: String?) async throws -> HTML {
        let (form, summary) = try await form(of: type)
        if let payload, !Self.isEditable(payload) {
            let aside: HTML = "It does not fit into a form, and stays as it is."
            return .section("Payload", aside: aside, "\(HTML.hidden(["keep": "yes"]))\(HTML.json(payload))")
        }
        let aside: HTML =
            "\(if: !summary.isEmpty, "\(summary.withCapital.withFullStop, max: 500) ")Empty fields are left out."
        return .section("Payload", aside: aside, form.html(try payload.map { try Self.json($0, "The payload") }))
    }

    private func optionSection(_ title: String, _ first: [JobOption], more: [JobOption], _ values: [String: String])
        -> HTML
    {
        let isOpen = more.contains { values[$0.name] != nil }
        return .section(
            title,
            """
            \(JobOption.html(first, values))\
            <details\(if: isOpen, " open")><summary>More options</summary>\(JobOption.html(more, values))</details>
            """)
    }

    /// - Parameter stored: the payload, if the form has none.
    private func document(_ options: [JobOption], times: [JobOption] = [], keeping stored: String?) async throws
        -> JobDocument
    {
        let form = try await form(of: self["type"]).form
        let payload = try stored ?? form.payload(fields).text
        let text = try JSONWriter.object { json in
            json.member("type", self["type"])
            json.member("payload", json: payload)
            for option in options { try option.write(from: fields, to: &json) }
            if times.isEmpty { return }
            json.beginObject("cron")
            for option in times { try option.write(from: fields, to: &json) }
            json.endObject()
        }
        do { return try JobDocument(text.bytes) } catch {
            throw PageError("The \(times.isEmpty ? "job" : "schedule") is not valid: \(error)".withFullStop)
        }
    }
}
