package applications;

import static applications.Suite.await;
import static applications.Suite.equal;
import static org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;

import java.net.URI;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisHttpSession;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.AbstractSessionEvent;
import org.springframework.session.events.SessionCreatedEvent;
import org.springframework.session.events.SessionDeletedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/** Spring Session's two repositories on Lettuce, as their annotations configure them. */
final class SpringSessions {
    @Configuration(proxyBeanMethods = false)
    @EnableRedisHttpSession
    static class PlainSessions {}

    @Configuration(proxyBeanMethods = false)
    @EnableRedisIndexedHttpSession
    static class IndexedSessions {}

    private record SessionEvent(Class<?> type, String id) {}

    private static RedisConfiguration servers(Target target) {
        if (target.mode() != Target.Mode.CLUSTER) {
            return LettuceConnectionFactory.createRedisConfiguration(WithLettuce.master(target));
        }
        var cluster = new RedisClusterConfiguration(
                target.addresses().stream().map(URI::getAuthority).toList());
        cluster.setUsername(target.user());
        cluster.setPassword(target.password());
        return cluster;
    }

    private static AnnotationConfigApplicationContext start(Class<?> configuration, Target target) {
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(LettuceConnectionFactory.class, () -> new LettuceConnectionFactory(servers(target)));
        context.register(configuration);
        context.refresh();
        return context;
    }

    static void addTo(Suite suite, Target target) {
        SessionRepository<?> plain = start(PlainSessions.class, target).getBean(RedisSessionRepository.class);
        var context = start(IndexedSessions.class, target);
        var indexed = context.getBean(RedisIndexedSessionRepository.class);
        var events = ConcurrentHashMap.<SessionEvent>newKeySet();
        context.addApplicationListener(event -> {
            if (event instanceof AbstractSessionEvent ofSession) {
                events.add(new SessionEvent(event.getClass(), ofSession.getSessionId()));
            }
        });
        addLogins(suite, "session", plain);
        addLogins(suite, "indexed-session", indexed);
        suite.check("session-logout", name -> {
            var id = logIn(indexed, name);
            equal(indexed.findByPrincipalName(name).keySet(), Set.of(id));
            indexed.deleteById(id);
            await("the event", () -> events.contains(new SessionEvent(SessionDeletedEvent.class, id)));
            equal(indexed.findByPrincipalName(name), Map.of());
        });
        suite.check("session-expiry", name -> {
            var session = indexed.createSession();
            session.setMaxInactiveInterval(Duration.ofSeconds(2));
            indexed.save(session);
            for (var type : List.of(SessionCreatedEvent.class, SessionExpiredEvent.class)) {
                await(type.getName(), () -> events.contains(new SessionEvent(type, session.getId())));
            }
            equal(indexed.findById(session.getId()), null);
        });
    }

    private static void addLogins(Suite suite, String kind, SessionRepository<?> sessions) {
        var ids = new HashMap<String, String>();
        suite.load(kind, user -> ids.put(user, logIn(sessions, user)), user -> {
            var session = sessions.findById(ids.get(user));
            equal(session.getAttribute(PRINCIPAL_NAME_INDEX_NAME), user);
            equal(session.getAttribute("cart"), "book");
        });
    }

    /** A login changes the ID of a visitor's session, which moves its keys to other slots. */
    private static <S extends Session> String logIn(SessionRepository<S> sessions, String user) {
        var session = sessions.createSession();
        session.setAttribute("cart", "book");
        sessions.save(session);
        var visitorId = session.getId();
        session = sessions.findById(visitorId);
        session.changeSessionId();
        session.setAttribute(PRINCIPAL_NAME_INDEX_NAME, user);
        sessions.save(session);
        equal(sessions.findById(visitorId), null);
        return session.getId();
    }
}
