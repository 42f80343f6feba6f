import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb

/// The routes of the gateway, and whether their services can answer.
struct RoutesPage: PageBuilder {
    /// A change needs this if it can open a target to somebody who has no grant for it, or to the user.
    private static let allRoutes = Grant("route", "*")

    let context: PageContext

    static func part(_ features: Features) -> PagePart {
        var part = PagePart(routes: [
            PageRoute("/routes", menu: "Routes", needs: .grant(.view), page: { try await Self(context: $0).page() })
        ])
        part.actions["add route"] = { try await Self(context: $0).add(features) }
        part.actions["remove route"] = { try await Self(context: $0).remove() }
        return part
    }

    private func page() async throws -> WebPage {
        let (routes, services) = try await (store.gatewayState().routes, store.services())
        let table = HTML.table(
            ["Route", "Target", "Health", "Needs", "Options", ""], routes.filter { matches($0.name) },
            empty: "No routes found."
        ) { route in
            let options: [String?] = [
                route.jobs.isEmpty ? nil : "waits \(route.wait.components.seconds) s",
                route.stripsPrefix ? "strips the prefix" : nil, route.healthPath.map { "checks \($0)" },
            ]
            let text = options.compactMap(\.self).joined(separator: " · ")
            return [
                "<b>\(route.name, max: 460)</b>", "\(route.targetText, max: 300)",
                route.service.map { name in Self.health(of: name, services.first { $0.name == name }) } ?? "",
                route.isPublic ? .badge("public", .warning) : "\(route.grant.description, max: 470)",
                text.isEmpty ? "" : "\(text, max: 300)", button("Remove", "remove route", ["route": route.name]),
            ]
        }
        return WebPage(
            title: "Routes", menu: "/routes", refresh: 5,
            content: "\(headingWithFilter("Routes"))<section>\(table)</section>\(if: isOperator, form)")
    }

    private static func health(of name: String, _ service: RegisteredService?) -> HTML {
        let all = service?.instances ?? []
        let up = all.count { service?.health(of: $0) == "up" }
        let badge = HTML.badge(
            all.isEmpty ? "no instance" : "\(up) of \(all.count) up", up == 0 ? .bad : up < all.count ? .warning : .good
        )
        return "<a href='\(address("/services", ["name": "\(name)/"]))'>\(badge)</a>"
    }

    private var form: HTML {
        let inputs: HTML = """
            <label>Route<input name='route' placeholder='/api/chat or HOST/api/chat' required></label>
            <label>Goes to<select name='kind'>\(HTML.options(["service", "job", "jobs", "web"]))</select></label>
            <label>Service, job types or path<input name='target' required></label>
            <label>Access<select name='access'>\(HTML.options(["grant"] + (user.has(Self.allRoutes) ? ["public"] : [])))</select></label>
            <label>Prefix, for a service<select name='prefix'>\(HTML.options(["keep", "strip"]))</select></label>
            <label>Health path, for a service<input name='health' placeholder='/healthz'></label>
            <label>Seconds to wait, for jobs<input type='number' name='wait' min='0' max='60' placeholder='30'></label>
            """
        return .section(
            "Add or replace a route",
            "<div class='filters'>\(button("Add", "add route", isPrimary: true, inputs: inputs))</div>")
    }

    // MARK: Actions

    private func routeOfForm() throws -> GatewayRoute {
        let (name, text) = (self["route"], self["target"])
        let (host, path) = (name.prefix { $0 != "/" }, name.drop { $0 != "/" })
        let types = Set(text.split { $0 == "," || $0 == " " }.map { String($0) }).sorted()
        let targets: [String: GatewayRoute.Target] = [
            "service": .service(text), "job": .job(text), "jobs": .jobs(types), "web": .web(text),
        ]
        guard let target = targets[self["kind"]] else { throw PageError("Choose where the route goes.") }
        let wait: Int? = try number("wait", 0...60)
        let route = GatewayRoute(
            host: host.isEmpty ? nil : host.lowercased(), prefix: String(path), target: target,
            wait: .seconds(wait ?? 30), isPublic: self["access"] == "public", stripsPrefix: self["prefix"] == "strip",
            healthPath: self["health"].isEmpty ? nil : self["health"])
        guard route.service != nil || !route.stripsPrefix && route.healthPath == nil else {
            throw PageError("Only a route to a service can strip its prefix or have a health path.")
        }
        guard wait == nil || !route.jobs.isEmpty else { throw PageError("Only a route to jobs can wait.") }
        for name in route.jobs where !JobType.isSubsystem(name) {
            do { _ = try JobType(validating: name) } catch { throw Problem(.unprocessableContent, error.description) }
        }
        return route
    }

    private func add(_ features: Features) async throws -> Action {
        let route = try routeOfForm()
        do { try route.check(features) } catch { throw Problem(refusal: error) ?? error }
        if route.isPublic || user.has(route.grant) { try user.require(Self.allRoutes) }
        for name in route.jobs { try user.require(Grant("enqueue", name)) }
        let old = try await store.gatewayState().routes.first { $0.name == route.name }
        let access = route.isPublic ? "Anybody can use it." : "Clients need the grant \(route.grant)."
        let replaced = old.map { " It replaces the route to \($0.targetText)." } ?? ""
        return Action(target: route.name, question: "Send its requests to \(route.targetText)? \(access)\(replaced)") {
            do { try await route.add(to: store) } catch let error as InvalidEntry {
                throw Problem(.unprocessableContent, error.description)
            }
            return "The route goes to \(route.targetText)."
        }
    }

    private func remove() async throws -> Action {
        let routes = try await store.gatewayState().routes
        guard let route = routes.first(where: { $0.name == self["route"] }) else {
            throw PageError("There is no such route. It may have been removed.", status: 404)
        }
        // Its paths fall to these routes, which have other grants.
        let wider = routes.filter {
            $0.name != route.name && ($0.host == nil || $0.host == route.host)
                && ($0.prefix == "/" || "\(route.prefix)/".hasPrefix("\($0.prefix)/"))
        }
        if !route.isPublic, wider.contains(where: { $0.isPublic || user.has($0.grant) }) {
            try user.require(Self.allRoutes)
        }
        let effect = wider.isEmpty ? "" : " Its requests then match \(wider.map(\.name).joined(separator: " or "))."
        return Action(target: route.name, question: "Remove this route?\(effect)") {
            try await store.removeRoute(host: route.host, prefix: route.prefix) ? "The route was removed." : nil
        }
    }
}
