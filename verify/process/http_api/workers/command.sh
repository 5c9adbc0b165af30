#!/bin/sh
# The table's program for `quorate stream work`. columns.py describes its behaviours, and GATE is its argument.
behaviour=$(cat)
echo "begun $behaviour $QUORATE_JOB_ATTEMPT"
case $behaviour in
raises) exit 1 ;;
exits) kill -KILL $$ ;;
waits | blocks) until [ -e "$1" ]; do sleep 0.05; done ;;
child) sh -c "$CHILD" || exit ;;
orphans) (sh -c "$CHILD" &) ;;
esac
